//! Compares the output that a page shows with what its commands have printed.

/// Stands for omitted output.
const OMITTED: &str = "...";
/// The unit of a size or a time changes with its number.
const UNITS: [&str; 9] = ["B", "KiB", "MiB", "GiB", "TiB", "us", "µs", "ms", "s"];

/// The output below a block of commands. They may print further lines.
pub(super) enum Output {
    /// A `text` block. Each line is printed exactly, in this order.
    Exact(String),
    /// A `text varies` block. The [fixed words](fixed_words) of each line are printed in one line.
    /// The lines may have any order, since tables are sorted by values that vary.
    Varying(String),
}

impl Output {
    /// `None` if a block in this language shows no output.
    pub(super) fn of(language: &str, text: &str) -> Option<Self> {
        match language {
            "text" => Some(Self::Exact(text.to_owned())),
            "text varies" => Some(Self::Varying(text.to_owned())),
            _ => None,
        }
    }

    /// The first line that the page shows and that was not printed.
    pub(super) fn missing_in(&self, printed: &str) -> Option<&str> {
        let (Self::Exact(text) | Self::Varying(text)) = self;
        let mut shown = text.lines().filter(|line| *line != OMITTED);
        let mut lines = printed.lines();
        match self {
            Self::Exact(_) => shown.find(|wanted| !lines.any(|line| line == *wanted)),
            Self::Varying(_) => shown.find(|wanted| !lines.clone().any(|line| resembles(line, wanted))),
        }
    }
}

fn resembles(printed: &str, shown: &str) -> bool {
    let mut words = fixed_words(printed);
    fixed_words(shown).all(|wanted| words.any(|word| word == wanted))
}

/// Leaves out what differs between runs: numbers with their units and plurals, paths, and remarks
/// in parentheses.
fn fixed_words(line: &str) -> impl Iterator<Item = &str> {
    line.split(')')
        .flat_map(|part| part.split('(').next().unwrap().split_whitespace())
        .filter(|word| !word.contains(|one: char| one.is_ascii_digit() || one == '/'))
        .map(|word| word.trim_matches(|one: char| one.is_ascii_punctuation()))
        .filter(|word| !word.is_empty() && !UNITS.contains(word))
        .map(|word| word.strip_suffix('s').unwrap_or(word))
}

#[test]
fn exact_output_needs_each_line_in_order() {
    let output = Output::of("text", "yes: 1\n...\nyes: 2\n").unwrap();
    assert_eq!(output.missing_in("yes: 1\nno: 1\nyes: 2\n"), None);
    assert_eq!(output.missing_in("yes: 1\nyes: 1\n"), Some("yes: 2"));
    assert_eq!(output.missing_in("yes: 2\nyes: 1\n"), Some("yes: 2"));
}

#[test]
fn varying_output_needs_the_same_words() {
    let shown = "ok: 2 sets (all new) verified in /tmp/a after 3.1 ms, ...";
    let output = Output::of("text varies", shown).unwrap();
    let printed = "ok:  1 set (old (very)) verified in /var/b after 2 s, twice";
    assert_eq!(output.missing_in(printed), None);
    for wrong in [
        printed.replace("verified", "lost"),
        printed.replace("ok:", "ok:\n"),
        String::new(),
    ] {
        assert_eq!(output.missing_in(&wrong), Some(shown), "{wrong}");
    }
}
