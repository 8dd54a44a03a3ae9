//! Writes a frozen state into the pair's region, on a separate thread.

use outlive::Commit;
use outlive::writing::Saving;
use tracing::info;

use crate::frozen::{FrozenReplica, Measured};
use crate::machine::{Event, Journal};

/// Measures the state, writes it if it fits, and waits for its commit. Reports each result to the
/// node. The error is the size of a state for which there is no room.
pub(super) fn write(
    frozen: FrozenReplica,
    saving: Saving,
    make_room: &dyn Fn(u64) -> bool,
    tell: &dyn Fn(Event),
) -> Result<(), u64> {
    let measured = match frozen.measure_while(&|| saving.is_under_way()) {
        Ok(measured) => measured,
        Err(error) => {
            let why = match saving.is_under_way() {
                true => format!("the service cannot write its state: {error}"),
                false => "the save was given up while the state was measured".to_owned(),
            };
            tell(Event::SaveFailed { why });
            return Ok(());
        }
    };
    let bytes = measured.len();
    saving.expect_bytes(bytes);
    if !make_room(bytes) {
        return Err(bytes);
    }
    tell(Event::Measured { bytes });
    tell(match save(&measured, saving) {
        Ok(()) => Event::Saved {
            journal: Journal::default(),
        },
        Err(why) => Event::SaveFailed { why },
    });
    Ok(())
}

fn save(measured: &Measured, mut saving: Saving) -> Result<(), String> {
    if let Err(error) = measured.write_to(&mut saving) {
        // If the save itself failed, report that cause. Otherwise the service's state caused the
        // error.
        return Err(saving.failure().map_or(error.to_string(), ToString::to_string));
    }
    let saved = saving.commit().and_then(Commit::wait);
    let receipt = saved.map_err(|error| error.to_string())?;
    info!(bytes = receipt.bytes, sequence = receipt.sequence, took = ?receipt.took, "saved a snapshot");
    Ok(())
}
