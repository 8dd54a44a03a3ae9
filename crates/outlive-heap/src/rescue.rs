//! Stores an image that has commits which its region lacks, so that they outlive this process.

use std::io::Write;

use outlive::layers::{Epoch, Relation, Setback};
use outlive::{OpenOptions, Primary, Session};

use crate::format::Kind;
use crate::image::Image;
use crate::{Result, region};

/// Where a heap's process stores such an image.
#[derive(Clone)]
pub(crate) struct Rescue {
    pub(crate) session: Session,
    pub(crate) name: String,
    pub(crate) open: OpenOptions,
}

impl Rescue {
    /// For an owner that is about to end. Its successor continues from the image, unless the
    /// region has other commits by now.
    pub(crate) fn save_owner(&self, image: &Image, setback: &Setback) {
        let heap = &self.name;
        if setback.relation == Relation::Lost {
            match self.write_back(image, setback) {
                Ok(true) => {
                    return tracing::warn!(
                        heap,
                        "the region had gone back, and has this owner's commits again"
                    );
                }
                Ok(false) => {}
                Err(error) => tracing::warn!(heap, %error, "cannot write the heap back to its region"),
            }
        }
        let (Ok(advice) | Err(advice)) = self.set_aside(image, setback.lineage.last());
        tracing::error!("{advice}");
    }

    /// Stores the image in a region of its own. Both results tell an operator what to do. `end` is
    /// the image's last epoch.
    pub(crate) fn set_aside(&self, image: &Image, end: Option<Epoch>) -> std::result::Result<String, String> {
        let (name, commit) = (&self.name, image.header.commit);
        // Processes that have the same image choose the same name.
        let aside = format!("{name}+aside-{commit}-{:08x}", end.map_or(0, |end| end.id >> 32));
        let gone = format!(
            "heap {name} has gone back, as on an older medium, and continues without commit {commit}"
        );
        match self.store_in(&aside, image) {
            Ok(()) => Ok(format!(
                "{gone}, which is now in region {aside}: to continue from that one instead, stop the heap's \
                 processes and run `outlive copy {aside} {name} --replace --accept-loss`; otherwise run `outlive region rm {aside}`"
            )),
            Err(error) => Err(format!(
                "{gone}, which this process has and cannot store in region {aside} ({error}): a standby tries again \
                 until it can own such a region, or until you stop it, which discards that commit"
            )),
        }
    }

    fn store_in(&self, region: &str, image: &Image) -> Result<()> {
        region::provide(&self.session, region, image.header.shape.size, 0)?;
        let primary = self.session.primary(region, &self.open)?;
        save(&primary, image)?;
        Ok(primary.close()?)
    }

    /// Returns false if another owner has committed meanwhile.
    fn write_back(&self, image: &Image, Setback { place, lineage, .. }: &Setback) -> Result<bool> {
        let options = OpenOptions {
            take_over: true,
            ..self.open.clone()
        };
        let mut primary = self
            .session
            .primary_holding(&self.name, &options, place, lineage)?;
        // The heap has lost its owner, and `status` must say so.
        primary.stay_open();
        if primary.found(lineage) != Relation::Lost {
            return Ok(false);
        }
        region::make_room(
            &primary,
            &self.session.describe(&self.name)?,
            image.header.shape.size,
        )?;
        save(&primary, image).map(|()| true)
    }
}

fn save(primary: &Primary, image: &Image) -> Result<()> {
    let mut saving = primary.begin_save()?;
    let parts = [
        &image.header.encode(Kind::Snapshot)[..],
        &image.bytes()[..image.header.top],
    ];
    // `Saving::commit` returns the error of a write.
    drop(parts.iter().try_for_each(|part| saving.write_all(part)));
    saving.commit()?.wait()?;
    Ok(())
}
