//! The objects of a backup.

use outlive_backup::fuzzing;

use crate::Target;

pub(crate) const TARGET: Target = Target {
    name: "backup",
    about: "frames, records and layers in a backup's store",
    run: |input| _ = fuzzing::decode(input),
    seeds: || fuzzing::seeds().into(),
    // Serde reserves up to a mebibyte for each of the lists that are nested in a head.
    allowance_bytes: 4 << 20,
};
