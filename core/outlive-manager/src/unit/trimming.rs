//! Has a unit that grows by itself give its free space back to the file system.
//!
//! Only the catalog says which space is free, and the unit does not read it. Nothing about trimming
//! is stored: each attachment visits all free space once, and after that the space that is freed.
//!
//! A trim destroys bytes, so it must never reach space that a region has got meanwhile. No
//! reservation begins while a trim is in flight, nor after one that got no answer. The unit refuses
//! the calls of earlier attachments.

use outlive_layout::catalog::Extent;
use outlive_proto::v1;

use super::managed_unit::{Attachment, ManagedUnit, UnitGrowth};

/// Runs for as long as the attachment is in use.
pub(crate) async fn keep_trimmed(unit: &ManagedUnit, attachment: &Attachment) -> ! {
    let Some(growth) = &attachment.growth else {
        std::future::pending::<!>().await
    };
    // The unit has left all holes at its start, but a copied file also has some inside regions.
    for held in unit.catalog.held_space() {
        if !adjust(unit, attachment, growth, None, Some(held)).await {
            break;
        }
    }
    loop {
        let mut is_trimming = growth.turn.lock().await;
        let may_trim = !attachment.loss.is_reported() && unit.foreign_unit().is_none();
        if may_trim && let Some(free) = unit.catalog.next_untrimmed(attachment.manager_generation()) {
            *is_trimming = true;
            adjust(unit, attachment, growth, Some(free), None).await;
            *is_trimming = attachment.loss.is_reported();
        } else {
            drop(is_trimming);
            unit.catalog.space_freed().await;
        }
    }
}

/// Returns whether the call succeeded. The next attachment tries again.
async fn adjust(
    unit: &ManagedUnit,
    attachment: &Attachment,
    growth: &UnitGrowth,
    free: Option<Extent>,
    held: Option<Extent>,
) -> bool {
    let [free, held] = [free, held].map(|it| it.map(|Extent { start, len }| v1::Extent { start, len }));
    let answer = attachment.checked(attachment.unit.adjust_space(free, held).await);
    let unit = unit.entry().address;
    match &answer {
        Ok(answer) => growth.update(answer),
        // The loss of the unit has its own message.
        Err(_) if attachment.loss.is_reported() => {}
        Err(error) if held.is_some() => {
            tracing::error!(unit, %error, "regions lack space on the disk, so their commits fail when it is full");
        }
        Err(error) => tracing::warn!(unit, %error, "free space is not given back to the file system"),
    }
    answer.is_ok()
}
