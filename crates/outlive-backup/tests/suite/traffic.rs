//! A backup does not download the data that it has just stored in a bucket.

use outlive::RegionSpec;

use crate::support::{noise, save, site};

#[test]
fn each_run_downloads_only_its_small_allowance() {
    let (_server, site) = site();
    let (primary, bucket) = (site.create(&RegionSpec::checkpoint(8 << 20)), site.bucket());
    for run in 0..8 {
        save(&primary, noise(run, if run < 3 { 1 << 20 } else { 100 << 10 }));
        site.through(&bucket).back_up().unwrap();
        // Beside the sample, a run reads the index, and the checksums of the snapshot before.
        let requests = bucket.take_requests();
        assert!(requests.got_bytes < 512 << 10, "run {run}: {requests:?}");
    }
}
