//! Tests the test bed itself: stores that were not flushed are lost at a power cut, and all others
//! are kept.

use std::fs::File;
use std::os::unix::fs::FileExt;

use super::Trouble;
use super::bed::Bed;
use super::machine::{self, Dax, Machine};
use super::persistent::{Persistent, compile};
use super::running::End;
use crate::step::{Failure, root};

/// Offset of the guest's device DAX in the image. The kernel keeps its own metadata before it.
pub(super) const DEVICE: u64 = 2 << 20;
/// Bytes that `lab/vm/stores.c` writes in each way.
const LENGTH: u64 = 16 * 4096;

/// For each part: how it was stored, with which byte, and whether it must survive the power cut.
const WAYS: [(&str, u8, bool); 6] = [
    ("stored only", b'a', false),
    ("clwb, sfence", b'b', true),
    ("clflushopt, sfence", b'c', true),
    ("movntdq, sfence", b'd', true),
    ("clflush", b'e', true),
    ("clwb without a fence", b'f', false),
];

/// Lets a guest store data, cuts its power, and checks the remaining content.
pub(super) fn check() -> Result<(), Trouble> {
    let mut machine = Machine {
        dax: Dax::Device,
        shared: vec![root().to_owned()],
        ..Machine::default()
    };
    let bed = Bed::ready(machine.kernel)?;
    let failed = |error| Failure::check("the image of the persistent memory", error);
    let folder = bed.run_folder().map_err(failed)?;
    let image = folder.path().join("image");
    machine.persistent = Persistent {
        image: Some(image.clone()),
        lossy: true,
        ..Persistent::default()
    };
    let program = compile(
        &bed,
        "stores",
        include_str!("../../../lab/vm/stores.c"),
        &["-D_GNU_SOURCE"],
    )?;
    machine.shared.extend(program.parent().map(Into::into));
    let end = machine.run(root(), &[&program.to_string_lossy()], &mut machine::show)?;
    if end != End::Status(0) {
        return Err(Failure::check("lab/vm/stores.c", end).into());
    }
    let image = File::open(image).map_err(failed)?;
    let mut wrong = 0;
    for (part, (way, byte, stays)) in (0..).zip(WAYS) {
        let mut bytes = vec![0; usize::try_from(LENGTH).expect("a few MiB")];
        image
            .read_exact_at(&mut bytes, DEVICE + part * LENGTH)
            .map_err(failed)?;
        let kept = bytes.iter().filter(|found| **found == byte).count() as u64;
        println!("{way}: {kept} of {LENGTH} bytes outlived the power");
        wrong += usize::from(kept != if stays { LENGTH } else { 0 });
    }
    Ok(Failure::if_findings("power-loss", wrong)?)
}
