//! What programs do with files. Each function returns a rate.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use crate::error::Result;
use crate::stage::output;

const RECORD: [u8; 100] = [b'x'; 100];
/// Bytes of each call on a large file.
const PIECE_BYTES: u32 = 1 << 20;
const FILES_IN_FOLDER: u32 = 50;

/// Appends of 100 bytes a second, by threads that each have a file.
pub(crate) fn append(folder: &Path, threads: usize, syncs: bool, time: Duration) -> Result<f64> {
    let began = Instant::now();
    let write = |number: usize| {
        let (mut file, mut count) = (File::create(folder.join(number.to_string()))?, 0_u32);
        while began.elapsed() < time {
            file.write_all(&RECORD)?;
            if syncs {
                file.sync_data()?;
            }
            count += 1;
        }
        Ok(count)
    };
    let count = thread::scope(|scope| {
        let started: Vec<_> = (0..threads)
            .map(|number| scope.spawn(move || write(number)))
            .collect();
        let counts = started.into_iter().map(|thread| thread.join().expect("no panic"));
        counts.sum::<Result<u32>>()
    })?;
    Ok(rate(count, began))
}

/// Bytes a second, for a new file of so many MiB that is synced at its end.
pub(crate) fn write(path: &Path, pieces: u32) -> Result<f64> {
    let mut piece = vec![0; PIECE_BYTES as usize];
    File::open("/dev/urandom")?.read_exact(&mut piece)?;
    let (mut file, began) = (File::create_new(path)?, Instant::now());
    for _ in 0..pieces {
        file.write_all(&piece)?;
    }
    file.sync_all()?;
    Ok(rate(pieces * PIECE_BYTES, began))
}

/// Bytes a second, for reading such a file.
pub(crate) fn read(path: &Path, pieces: u32) -> Result<f64> {
    let (mut piece, mut file, began) = (vec![0; PIECE_BYTES as usize], File::open(path)?, Instant::now());
    for _ in 0..pieces {
        file.read_exact(&mut piece)?;
    }
    Ok(rate(pieces * PIECE_BYTES, began))
}

/// Makes `tree.tar` in a folder, with files of 100 bytes to 10 kB below `tree`.
pub(crate) fn pack(folder: &Path, files: u32) -> Result<()> {
    for number in 0..files {
        let inner = folder.join(format!("tree/{}", number / FILES_IN_FOLDER));
        fs::create_dir_all(&inner)?;
        fs::write(
            inner.join(number.to_string()),
            RECORD.repeat(1 + number as usize % 100),
        )?;
    }
    output(
        Command::new("tar")
            .args(["cf", "tree.tar", "tree"])
            .current_dir(folder),
    )
    .map(drop)
}

/// Makes `headers.tar` in a folder, from the files in this part of `/usr/include`. Returns their
/// number.
pub(crate) fn pack_headers(folder: &Path, part: &str) -> Result<u32> {
    let script =
        "(cd /usr/include && find $0 -type f) | tar cvf headers.tar --hard-dereference -C /usr/include -T -";
    let names = output(Command::new("sh").args(["-c", script, part]).current_dir(folder))?;
    Ok(names.lines().count().try_into().unwrap_or(u32::MAX))
}

/// Files a second, for a command that works on so many.
pub(crate) fn command(command: &mut Command, files: u32) -> Result<f64> {
    let began = Instant::now();
    output(command)?;
    Ok(rate(files, began))
}

fn rate(count: u32, began: Instant) -> f64 {
    f64::from(count) / began.elapsed().as_secs_f64()
}
