//! Draws one chart for each group.

use std::error::Error;
use std::path::Path;

use outlive_harness::{Row, Target};
use plotters::prelude::*;
use plotters::style::text_anchor::{HPos, Pos, VPos};

use crate::Failure;

const WIDTH: u32 = 960;
/// Pixels around the bars: the caption above, the axis below, and the names of the bars on the
/// left.
const TOP: u32 = 60;
const BOTTOM: u32 = 50;
const LEFT: u32 = 430;
const BAR: u32 = 26;
/// So few labels that only powers of ten get one.
const AXIS_LABELS: usize = 8;
const OURS: RGBColor = RGBColor(38, 99, 172);
const WANTED: RGBColor = RGBColor(200, 60, 40);

/// One row: a bar to p50, a line to p99, and a mark at the target.
struct Bar {
    name: String,
    p50: f64,
    p99: f64,
    wanted: Option<f64>,
}

/// Draws `GROUP.svg` into the folder for each group in `rows`.
pub fn draw(rows: &[Row], folder: &Path) -> Result<(), Failure> {
    std::fs::create_dir_all(folder).map_err(|error| Failure::file("make the folder", folder, &error))?;
    for rows in rows.chunk_by(|one, next| one.group == next.group) {
        let path = folder.join(format!("{}.svg", rows[0].group));
        draw_group(rows, &path)
            .map_err(|error| Failure::new(format!("cannot draw {}: {error}", path.display())))?;
    }
    Ok(())
}

/// Shows ratios to the baselines if there are any, else the figures themselves. The axis is
/// logarithmic, so figures of zero are left out.
fn draw_group(rows: &[Row], path: &Path) -> Result<(), Box<dyn Error>> {
    let has_place = |bar: &Bar| bar.p50.is_normal() && bar.p99.is_normal();
    let compared: Vec<Bar> = rows
        .iter()
        .filter_map(against_baseline)
        .filter(has_place)
        .collect();
    if !compared.is_empty() {
        let axis = "times as good as what it is measured against; the line ends at p99";
        return draw_bars(rows[0].group, axis, Some(1.0), &compared, path);
    }
    let unit = rows[0].unit;
    let alike = rows.iter().filter(|row| row.unit == unit);
    let bars: Vec<Bar> = alike.map(by_itself).filter(has_place).collect();
    if bars.is_empty() {
        return Ok(());
    }
    let axis = format!("{}; the line ends at p99", unit.name());
    draw_bars(rows[0].group, &axis, None, &bars, path)
}

fn against_baseline(row: &Row) -> Option<Bar> {
    let (name, baseline) = row.baseline.as_ref()?;
    let better = |ratio: f64| {
        if row.unit.more_is_better() {
            ratio
        } else {
            1.0 / ratio
        }
    };
    let wanted = match row.target {
        Some(Target::Times { p50, .. }) => Some(better(p50)),
        _ => None,
    };
    Some(Bar {
        name: format!("{} / {name}", row.case),
        p50: better(row.ours.p50 / baseline.p50),
        p99: better(row.ours.p99 / baseline.p99),
        wanted,
    })
}

fn by_itself(row: &Row) -> Bar {
    let wanted = match row.target {
        Some(Target::Within { p99, .. }) => Some(p99),
        _ => None,
    };
    Bar {
        name: row.case.clone(),
        p50: row.ours.p50,
        p99: row.ours.p99,
        wanted,
    }
}

/// Bars begin at `from`, or at the start of the logarithmic axis.
fn draw_bars(
    group: &str,
    axis: &str,
    from: Option<f64>,
    bars: &[Bar],
    path: &Path,
) -> Result<(), Box<dyn Error>> {
    let count = u32::try_from(bars.len())?;
    let area = SVGBackend::new(path, (WIDTH, TOP + BOTTOM + count * BAR)).into_drawing_area();
    area.fill(&WHITE)?;
    let ends = bars
        .iter()
        .flat_map(|bar| [Some(bar.p50), Some(bar.p99), bar.wanted]);
    let ends: Vec<f64> = ends.chain([from]).flatten().collect();
    // Whole powers of ten, where the axis has its labels.
    let least = 10_f64.powf(ends.iter().copied().fold(f64::INFINITY, f64::min).log10().floor());
    let most = 10_f64.powf(ends.iter().copied().fold(0.0, f64::max).log10().ceil());
    let from = from.unwrap_or(least);
    let mut chart = ChartBuilder::on(&area)
        .caption(format!("outlive bench {group}"), ("sans-serif", 20))
        .margin_right(20)
        .x_label_area_size(BOTTOM)
        .y_label_area_size(LEFT)
        .build_cartesian_2d((least..most).log_scale(), f64::from(count)..0.0)?;
    chart
        .configure_mesh()
        .disable_y_mesh()
        .disable_y_axis()
        .x_labels(AXIS_LABELS)
        .x_label_formatter(&|figure| figure.to_string())
        .x_desc(axis)
        .draw()?;
    let name = TextStyle::from(("sans-serif", 13).into_font()).pos(Pos::new(HPos::Right, VPos::Center));
    for (bar, top) in bars.iter().zip((0..count).map(f64::from)) {
        let (middle, bottom) = (top + 0.5, top + 1.0);
        let rectangle = Rectangle::new([(from, top + 0.2), (bar.p50, bottom - 0.2)], OURS.filled());
        let tail = PathElement::new([(bar.p50, middle), (bar.p99, middle)], OURS.stroke_width(2));
        chart.draw_series([rectangle])?;
        chart.draw_series([tail])?;
        let mark = bar
            .wanted
            .map(|wanted| PathElement::new([(wanted, top), (wanted, bottom)], WANTED.stroke_width(2)));
        chart.draw_series(mark)?;
        let (left, height) = chart.backend_coord(&(least, middle));
        area.draw(&Text::new(bar.name.as_str(), (left - 8, height), name.clone()))?;
    }
    area.present()?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use outlive_harness::{Summary, Unit};

    use super::*;

    #[test]
    fn each_group_has_a_picture_with_its_cases() {
        let row = |group, case: &str, baseline| Row {
            group,
            case: case.to_owned(),
            unit: Unit::Microseconds,
            ours: Summary::of_one(5.0),
            baseline,
            target: Some(Target::times(1.1)),
        };
        let rows = [
            row("commit", "8 B & more", Some(("raw TCP", Summary::of_one(4.0)))),
            row("takeover", "killed", None),
        ];
        let folder = tempfile::tempdir().unwrap();
        draw(&rows, folder.path()).unwrap();
        let picture = |name| std::fs::read_to_string(folder.path().join(name)).unwrap();
        assert!(picture("commit.svg").contains("8 B &amp; more / raw TCP"));
        assert!(picture("takeover.svg").contains("killed"));
    }
}
