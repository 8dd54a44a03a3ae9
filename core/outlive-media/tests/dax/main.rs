//! DAX media on persistent memory, which ordinary hosts do not have. `cargo xtask vm` runs the
//! tests in a virtual machine that has some. `OUTLIVE_DAX_DEVICE` names a device DAX, and
//! `OUTLIVE_DAX_FOLDER` a folder on a file system mounted with DAX. The tests overwrite the device.

#![allow(clippy::unwrap_used, reason = "helpers of tests fail as tests do")]

use std::path::PathBuf;

use outlive_media::{
    Authority, DaxMedia, FileMedia, MediaError, MediaSpec, Medium, Persistence, Superblock, Volume,
};

fn from_environment(name: &str) -> PathBuf {
    let value = std::env::var_os(name);
    value.unwrap_or_else(|| panic!("{name} is not set")).into()
}

fn open(spec: &str) -> Result<Volume, MediaError> {
    spec.parse::<MediaSpec>().unwrap().open_volume()
}

/// Checks that a volume works, keeps its content, and cannot be opened twice at the same time.
fn check_volume(first_use: &str, later: &str) -> Persistence {
    let volume = open(first_use).unwrap();
    let (unit, incarnation) = (volume.geometry().unit, volume.incarnation());
    let (at, len) = (volume.geometry().allocatable_start, 1 << 20);
    let bytes: Vec<u8> = (0..=250).cycle().take(len).collect();
    volume.medium().store(at + 3, &bytes).unwrap();
    volume.medium().persist().unwrap();
    assert!(matches!(open(later), Err(MediaError::InUse { .. })));
    drop(volume);
    let volume = open(later).unwrap();
    assert_eq!(volume.geometry().unit, unit);
    assert!(volume.incarnation() > incarnation);
    let mut found = vec![0; len];
    volume.medium().load(at + 3, &mut found).unwrap();
    assert!(found == bytes);
    volume.medium().zero(at, len as u64).unwrap();
    volume.medium().load(at, &mut found).unwrap();
    assert!(found.iter().all(|byte| *byte == 0));
    volume.medium().persistence()
}

#[test]
#[ignore = "needs a device DAX in OUTLIVE_DAX_DEVICE, and overwrites it"]
fn a_device_carries_a_volume() {
    let path = from_environment("OUTLIVE_DAX_DEVICE");
    let spec = format!("dax:{}", path.display());
    let persistence = check_volume(&format!("{spec},format"), &spec);
    // QEMU is configured to report this.
    assert_eq!(persistence, Persistence::AfterWriteBack(Authority::Platform));
    let volume = open(&spec).unwrap();
    assert!(volume.medium().share().unwrap().is_some());
    volume.medium().persist().unwrap();
    drop(volume);
    let error = open(&format!("{spec},size=64MiB")).unwrap_err();
    assert!(matches!(error, MediaError::SizeMismatch { .. }), "{error}");
    let medium = Medium::new(Box::new(DaxMedia::open_for_check(&path, false).unwrap()));
    Superblock::read(&medium).unwrap();
    assert!(matches!(medium.store(0, b"x"), Err(MediaError::Store { .. })));
}

#[test]
#[ignore = "needs a file system mounted with DAX in OUTLIVE_DAX_FOLDER"]
fn a_file_on_dax_carries_a_volume() {
    let path = from_environment("OUTLIVE_DAX_FOLDER").join("test.media");
    let _ = std::fs::remove_file(&path);
    let spec = format!("dax:{}", path.display());
    assert!(matches!(open(&spec), Err(MediaError::Missing { .. })));
    let persistence = check_volume(&format!("{spec},size=64MiB"), &spec);
    assert_eq!(persistence, Persistence::AfterWriteBack(Authority::Platform));
    let volume = open(&spec).unwrap();
    assert!(volume.medium().share().unwrap().is_none(), "nobody can pin it");
    drop(volume);
    // A check opens it like any other file.
    let medium = Medium::new(Box::new(FileMedia::open_for_check(&path, false).unwrap()));
    Superblock::read(&medium).unwrap();
    std::fs::remove_file(path).unwrap();
}
