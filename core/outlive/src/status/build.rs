//! The program that a process of the site runs.

use outlive_proto::v1;
use serde::Serialize;

/// The program that a unit, a manager or a pair's member runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct BuildView {
    /// The release's number, and the commit if it is known.
    pub version: String,
    /// The highest [format level](crate::Session::format_level) that it supports.
    pub format_level: u32,
}

impl From<v1::Build> for BuildView {
    fn from(
        v1::Build {
            version,
            format_level,
        }: v1::Build,
    ) -> Self {
        Self {
            version,
            format_level,
        }
    }
}
