//! Commands check a plain mirrored region over their owner's connections.

use outlive::connecting::SessionOptions;
use outlive::layers::Duty;
use outlive::{BriefUse, Context, OpenOptions, RegionSpec, Session};

use crate::support::site::Site;

const NOT_CONFIRMED: i32 = 14;

#[test]
fn a_closed_plain_region_needs_no_reader_and_other_contents_are_still_refused() {
    let site = Site::new(3);
    let _processes = site.start();
    let context = Context::load(&site.world.path("context.json")).unwrap();
    let session = Session::connect(&context).unwrap();
    let brief = |name| BriefUse::connect(&context, SessionOptions::default(), name).unwrap();
    let (spec, options) = (RegionSpec::checkpoint(2 << 20).copies(2), OpenOptions::default());

    session.create("plain", &spec).unwrap();
    for command in ["append", "save", "append"] {
        assert!(brief("plain").is_plain(Duty::Job));
        let receipts = site.world.json_with_input(&[command, "plain"], b"bytes");
        assert_eq!(receipts[0]["copies"], 2);
    }
    let (first, second) = (brief("plain"), brief("plain"));
    let owner = first.open_plain(Duty::Job, &options).unwrap().unwrap();
    assert_eq!(owner.generation(), 4, "each command has opened it once");
    assert!(!brief("plain").is_plain(Duty::Job));
    assert!(second.open_plain(Duty::Job, &options).unwrap().is_none());
    owner.close().unwrap();

    for (name, spec, state) in [
        ("heap", spec.clone(), "OLHEAP"),
        ("files", spec.raw_part(512 << 10), "index"),
    ] {
        session.create(name, &spec).unwrap();
        site.world.ok_with_input(&["save", name], state.as_bytes());
        let log = || session.backup(name).unwrap().log().unwrap();
        let before = log();
        site.world
            .fails_with_input(&["save", name], b"other", NOT_CONFIRMED, "--overwrite");
        assert_eq!(log(), before);
        assert_eq!(session.describe(name).unwrap().owner, "");
    }
}
