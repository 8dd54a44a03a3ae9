//! Releases a small project, changes it, and looks at the findings.

use super::*;

const LIBRARY: &str = "crates/outlive/src/lib.rs";
const REGION: &str = "crates/outlive/src/region.rs";
const METHODS: &str = "crates/outlive/src/region/methods.rs";
const LAYOUT: &str = "testing/layout/src/lib.rs";
const GENERATED: &str = "testing/layout/src/generated/v1.rs";
const ARGUMENTS: &str = "crates/outlive-cli/src/arguments.rs";
const PACKAGE: &str = "python/outlive/__init__.py";
const STUB: &str = "python/outlive/_native.pyi";
const TORCH: &str = "python/outlive/torch.py";

const PROJECT: [(&str, &str); 13] = [
    ("crates/outlive/Cargo.toml", "name = \"outlive\""),
    ("testing/layout/Cargo.toml", "name = \"outlive-layout\""),
    ("crates/outlive-cli/Cargo.toml", "name = \"outlive-cli\""),
    (
        LIBRARY,
        "mod region;
         pub use region::{Region, OpenOptions, Level};
         #[doc(hidden)] pub use outlive_layout::bugs;
         pub use bytes::Bytes;
         pub mod old { pub use super::region::*; }
         #[macro_export] macro_rules! main_of { () => {} }",
    ),
    (
        REGION,
        "mod methods;
         pub struct Region { pub name: String, secret: u8 }
         pub struct OpenOptions { pub size: u64 }
         pub enum Level { Placed, Mirrored { copies: u8 } }
         pub trait Source { fn read(&self); }
         pub fn connect() {}
         pub(crate) fn helper() {}",
    ),
    (
        METHODS,
        "use super::*;
         impl Region { #[doc(hidden)] pub fn save(&self) {} fn check(&self) {} }",
    ),
    (
        LAYOUT,
        "//! Internal to Outlive: the format.
         //! Programs use `outlive`.
         #[doc(hidden)] pub mod bugs { pub const ALL: u8 = 0; }
         pub mod v1 { include!(\"generated/v1.rs\"); }
         pub struct UnitClient;
         calls! { attach: A => B, \"Attach\"; fence: C => D, \"Fence\"; }",
    ),
    (GENERATED, "pub struct Done { pub r#type: u8 }"),
    ("crates/outlive-cli/src/main.rs", "mod arguments;"),
    (
        ARGUMENTS,
        "struct Arguments { #[command(flatten)] shared: Shared, #[command(subcommand)] command: Command }
         struct Shared { #[arg(short, long, global = true, env = \"LOUD\")] verbose: bool }
         enum Command { #[command(visible_alias = \"rm\")] CleanUp(Box<CleanUp>), Status }
         struct CleanUp { #[arg(long, hide = true)] dry_run: bool, #[arg(long)] rdma: Option<When> }
         #[derive(ValueEnum)] enum When { Auto, Never }",
    ),
    (
        PACKAGE,
        "from outlive._native import (\n    Session,\n    connect,\n)\n",
    ),
    (
        STUB,
        "def connect(\n    context: dict[str, int] = {},  # (\n    *,\n    retry_for: float = 1,\n) -> Session: ...\n\
         class Session:\n    async def load(self, key, /, name: str) -> bytes: ...\n",
    ),
    (
        TORCH,
        "\"\"\"A comment.\n\ndef shown(): ...\n\"\"\"\n\
         class _Base:\n    def close(self): ...\n\
         class Run(_Base):\n    def __init__(self):\n        self.step = 0\n        self._own = 0\n",
    ),
];

/// The findings after each `(file, old, new)` was replaced in the released project.
fn findings_after(changes: &[(&str, &str, &str)]) -> Vec<String> {
    let folder = tempfile::tempdir().unwrap();
    let root = folder.path();
    for (file, text) in PROJECT {
        fs::create_dir_all(root.join(file).parent().unwrap()).unwrap();
        fs::write(root.join(file), text).unwrap();
    }
    let list = offered(root, &Workspace::read(root).unwrap()).unwrap();
    let mut released = Names::default();
    released.add_list(&list.to_string()).unwrap();
    assert_eq!(released, list);
    for (file, old, new) in changes {
        let text = read(&root.join(file)).unwrap();
        assert!(text.contains(old), "{file} has no {old:?}");
        fs::write(root.join(file), text.replacen(old, new, 1)).unwrap();
    }
    findings(root, &released).unwrap()
}

/// Each case is a file, a text, its replacement, and the scope and name that must be missed.
fn assert_missed(cases: &[(&str, &str, &str, &str, &str)]) {
    for (file, old, new, scope, name) in cases {
        let findings = findings_after(&[(file, old, new)]);
        let expected = format!("{scope}: `{name}` was released and is gone");
        assert!(findings.contains(&expected), "{expected}: {findings:#?}");
    }
}

#[test]
fn a_lost_rust_name_is_found() {
    assert_missed(&[
        (LIBRARY, "Region, ", "", "rust outlive", "Region"),
        (LIBRARY, "pub use bytes", "use bytes", "rust outlive", "Bytes"),
        (LIBRARY, "pub mod old", "mod old", "rust outlive", "old::"),
        (LIBRARY, "#[macro_export]", "", "rust outlive", "main_of!"),
        (REGION, "pub name", "name", "rust outlive::Region", ".name"),
        (REGION, "Placed, ", "", "rust outlive::Level", "Placed"),
        (
            REGION,
            "copies",
            "units",
            "rust outlive::Level::Mirrored",
            ".copies",
        ),
        (REGION, "fn read", "fn get", "rust outlive::old::Source", "read()"),
        (
            REGION,
            "pub fn",
            "pub(crate) fn",
            "rust outlive::old",
            "connect()",
        ),
        (
            REGION,
            "pub fn",
            "#[cfg(test)] pub fn",
            "rust outlive::old",
            "connect()",
        ),
        (
            GENERATED,
            "r#type",
            "kind",
            "rust outlive_layout::v1::Done",
            ".type",
        ),
        (
            LAYOUT,
            "fence:",
            "stop:",
            "rust outlive_layout::UnitClient",
            "fence()",
        ),
    ]);
}

#[test]
fn a_lost_name_is_found_although_the_documentation_hides_it() {
    assert_missed(&[
        (
            METHODS,
            "pub fn save",
            "fn save",
            "rust outlive::Region",
            "save()",
        ),
        (
            LIBRARY,
            "pub use outlive_layout",
            "use outlive_layout",
            "rust outlive",
            "bugs::",
        ),
        (LAYOUT, "ALL", "EVERY", "rust outlive::bugs", "ALL"),
    ]);
}

#[test]
fn a_lost_command_flag_or_value_is_found() {
    let (top, below) = ("command outlive", "command outlive clean-up");
    assert_missed(&[
        (ARGUMENTS, ", Status", "", top, "status"),
        (ARGUMENTS, "\"rm\"", "\"delete\"", top, "rm"),
        (ARGUMENTS, "short, ", "", top, "-v"),
        (ARGUMENTS, "LOUD", "NOISY", top, "$LOUD"),
        (ARGUMENTS, "global = true", "global = false", below, "--verbose"),
        (ARGUMENTS, "dry_run", "pretend", below, "--dry-run"),
        (ARGUMENTS, ", Never", "", below, "--rdma=never"),
    ]);
}

#[test]
fn a_lost_python_name_is_found() {
    assert_missed(&[
        (PACKAGE, "    connect,\n", "", "python outlive", "connect"),
        (STUB, "def connect", "def dial", "python outlive", "connect"),
        (
            STUB,
            "retry_for",
            "timeout",
            "python outlive.connect",
            "retry_for",
        ),
        (STUB, "def load", "def read", "python outlive.Session", "load"),
        (
            STUB,
            "name: str",
            "region: str",
            "python outlive.Session.load",
            "name",
        ),
        (
            TORCH,
            "self.step",
            "self._step",
            "python outlive.torch.Run",
            "step",
        ),
        (TORCH, "Run(_Base)", "Run", "python outlive.torch.Run", "close"),
    ]);
}

#[test]
fn private_names_may_change_and_public_ones_may_become_aliases() {
    let findings = findings_after(&[
        (REGION, "secret", "hidden"),
        (REGION, "fn helper", "fn other"),
        (METHODS, "fn check", "fn verify"),
        (
            REGION,
            "pub struct OpenOptions",
            "pub type OpenOptions = NewOptions; pub struct NewOptions",
        ),
        (
            REGION,
            "pub fn connect() {}",
            "pub fn dial() {} pub use dial as connect;",
        ),
        (
            ARGUMENTS,
            "hide = true)] dry_run",
            "alias = \"dry-run\")] pretend",
        ),
        (STUB, "key", "other"),
        (TORCH, "def shown", "def other"),
        (TORCH, "_own", "_other"),
        (TORCH, "class Run(", "Run = Training\nclass Training("),
    ]);
    assert_eq!(findings, [""; 0]);
}

#[test]
fn released_options_stay_constructible() {
    let expected = "rust outlive::OpenOptions: was released without `#[non_exhaustive]` or private fields";
    for change in [
        (
            REGION,
            "pub struct OpenOptions",
            "#[non_exhaustive] pub struct OpenOptions",
        ),
        (REGION, "pub size: u64", "pub size: u64, hidden: u8"),
    ] {
        assert_eq!(findings_after(&[change])[0], expected);
    }
}

#[test]
fn new_options_must_be_able_to_grow() {
    let added = |text| findings_after(&[(LIBRARY, "mod region;", &format!("mod region; {text}"))]);
    assert_eq!(
        added("pub struct SaveOptions { pub label: String }"),
        ["rust outlive::SaveOptions: must be `#[non_exhaustive]`"]
    );
    assert_eq!(
        added("#[non_exhaustive] pub struct SaveOptions { pub label: String }"),
        [""; 0]
    );
    assert_eq!(
        added("pub(crate) struct SaveOptions { pub label: String }"),
        [""; 0]
    );
}

#[test]
fn in_an_internal_crate_only_options_must_be_able_to_grow() {
    let added = |text| findings_after(&[(GENERATED, "pub struct", &format!("{text} pub struct"))]);
    assert_eq!(added("pub struct Piece { pub len: u8 }"), [""; 0]);
    assert_eq!(
        added("pub struct ReadLimits { pub len: u8 }"),
        ["rust outlive_layout::v1::ReadLimits: must be `#[non_exhaustive]`"]
    );
    let findings = findings_after(&[(
        LIBRARY,
        "mod region;",
        "mod region; pub struct Growth { pub size: u64 }",
    )]);
    assert_eq!(findings, ["rust outlive::Growth: must be `#[non_exhaustive]`"]);
}

#[test]
fn released_options_get_no_further_field() {
    assert_eq!(
        findings_after(&[(REGION, "pub size: u64", "pub size: u64, pub slots: u8")]),
        ["rust outlive::OpenOptions: `.slots` breaks the literals of released callers"]
    );
}

#[test]
fn an_internal_crate_says_so_and_names_the_crate_to_use() {
    for (old, new) in [
        ("Internal to Outlive: the", "The"),
        ("`outlive`", "another crate"),
    ] {
        let findings = findings_after(&[(LAYOUT, old, new)]);
        assert_eq!(findings.len(), 1);
        assert!(findings[0].starts_with("outlive-layout: its comment must begin"));
    }
}

#[test]
fn a_damaged_list_is_refused() {
    assert!(Names::default().add_list("rust outlive Region\n").is_err());
}
