//! Internal to Outlive, without a stable interface: programs use `outlive` or `outlive-embedded`.

pub mod health;
pub mod text;
