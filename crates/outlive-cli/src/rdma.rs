//! `--rdma`: whether data goes by RDMA.

use clap::ValueEnum;
use outlive::connecting::Rdma;

/// When RDMA carries data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum WhenRdma {
    /// If both hosts have adapters; servers use RDMA only if data is unencrypted
    Auto,
    /// Always: fail if RDMA is not available
    On,
    /// Never
    Off,
}

impl From<WhenRdma> for Rdma {
    fn from(when: WhenRdma) -> Self {
        match when {
            WhenRdma::Auto => Self::Auto,
            WhenRdma::On => Self::Require,
            WhenRdma::Off => Self::Off,
        }
    }
}
