//! The longest wait of a program while its directory or its heap grows.

use std::fs::File;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::FileExt;
use std::time::{Duration, Instant};

use super::{FILL_TIME, FILL_WAIT, Figures, LONGEST_WAIT, MB};
use crate::error::Result;
use crate::zones::service::{Kind, Service};
use crate::zones::writer::WRITE_EVERY;
use crate::zones::{PATIENCE, Zones, heap};

/// A quarter of the default, so that it also grows for 200 MB.
const DIRECTORY_REGION_MIB: usize = 128;
/// For a heap of 64 MiB.
const HEAP_REGION_MIB: usize = 160;

/// One thread appends and syncs a megabyte at a time, while another syncs a small file.
pub(super) fn directory(zones: &Zones<'_>, state_mb: usize, figures: &mut Figures<'_>) -> Result<()> {
    fill(
        zones,
        Kind::Directory,
        DIRECTORY_REGION_MIB,
        figures,
        |service, owner| {
            let folder = service.member(owner).view_of(&service.directory(owner));
            let (mut large, small) = (
                File::create(folder.join("large"))?,
                File::create(folder.join("small"))?,
            );
            let mut bytes = vec![0; MB];
            File::open("/dev/urandom")?.read_exact(&mut bytes)?;
            let append = move |_| large.write_all(&bytes).and_then(|()| large.sync_data());
            let filler = std::thread::spawn(move || (0..state_mb).try_for_each(append));
            let mut longest = Duration::ZERO;
            for count in (0_u64..).take_while(|_| !filler.is_finished()) {
                let write = || {
                    small
                        .write_all_at(&count.to_le_bytes(), 0)
                        .and_then(|()| small.sync_data())
                };
                longest = longest.max(timed(zones, write)?);
                std::thread::sleep(WRITE_EVERY);
            }
            filler.join().expect("the filler does not panic")?;
            Ok(longest)
        },
    )
}

/// A heap has one writer, so its wait is that for adding and committing a megabyte.
pub(super) fn heap(zones: &Zones<'_>, state_mb: usize, figures: &mut Figures<'_>) -> Result<()> {
    fill(zones, Kind::Heap, HEAP_REGION_MIB, figures, |service, owner| {
        let add = || {
            let mut stream = TcpStream::connect(service.address(owner))?;
            stream.set_read_timeout(Some(PATIENCE))?;
            stream.write_all(format!("{}\n", heap::ADD).as_bytes())?;
            stream.read_exact(&mut [0; heap::DONE.len()])
        };
        (0..state_mb).try_fold(Duration::ZERO, |longest, _| Ok(longest.max(timed(zones, add)?)))
    })
}

/// `work` gets the owner's host, and returns the longest wait.
fn fill(
    zones: &Zones<'_>,
    kind: Kind,
    region_mib: usize,
    figures: &mut Figures<'_>,
    work: impl FnOnce(&Service<'_>, usize) -> Result<Duration>,
) -> Result<()> {
    let mut service = Service::start(zones, kind, region_mib, 0)?;
    let ([owner, _], generation, began) = (service.await_health()?, service.generation()?, Instant::now());
    let (longest, took) = (work(&service, owner), began.elapsed());
    // A takeover fails the work, and this row then explains the error.
    figures.takeovers(service.generation()? - generation);
    figures.time(FILL_WAIT, longest?, Some(LONGEST_WAIT));
    figures.time(FILL_TIME, took, None);
    Ok(())
}

fn timed(zones: &Zones<'_>, work: impl FnOnce() -> io::Result<()>) -> Result<Duration> {
    zones.stage.check()?;
    let began = Instant::now();
    work()?;
    Ok(began.elapsed())
}
