//! The conditions of a rig, and the options that set them.

use std::fmt;
use std::num::NonZeroU32;
use std::time::Duration;

use clap::Args;
use serde::{Deserialize, Serialize};

use super::Speed;

/// A general-purpose volume of a public cloud.
const CLOUD_DISK: Speed = Speed {
    rate_mb: NonZeroU32::new(125).expect("not zero"),
    iops: NonZeroU32::new(3000).expect("not zero"),
    latency: Duration::from_millis(1),
};
/// Half of the round trip between two zones.
const ZONE_DELAY_US: u64 = 750;
const ZONE_LINK_MBIT: Option<NonZeroU32> = NonZeroU32::new(1000);

/// The hosts of a rig, their links and their disks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Conditions {
    /// The number of hosts, without the client's.
    pub servers: usize,
    /// How long each packet travels between two hosts.
    pub delay: Duration,
    /// How many packets of a thousand are lost.
    pub loss_permille: u32,
    /// How much each host can send in all. `None`: as much as this machine can.
    pub link_mbit: Option<NonZeroU32>,
    /// `None`: the hosts' folders are in memory.
    pub disk: Option<Speed>,
}

/// Options for links.
#[derive(Args, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LinkFlags {
    /// How long each packet travels between two hosts, in microseconds: half of a round trip
    #[arg(long, value_name = "US")]
    pub(super) delay: Option<u64>,
    /// The share of packets that are lost in each direction, in steps of 0.1
    #[arg(long, value_name = "PERCENT", value_parser = permille)]
    pub(super) loss: Option<u32>,
}

/// Options for disks.
#[derive(Args, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskFlags {
    /// How much a disk reads and writes, in megabytes a second
    #[arg(long, value_name = "MB")]
    disk_rate: Option<NonZeroU32>,
    /// How many requests a disk completes in a second
    #[arg(long, value_name = "N")]
    disk_iops: Option<NonZeroU32>,
    /// How long each request to a disk takes at least, in microseconds
    #[arg(long, value_name = "US")]
    disk_latency: Option<u32>,
}

/// Options for a whole rig.
#[derive(Args, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ZoneFlags {
    /// Put each host into a zone, with a cloud disk. The defaults are then --delay 750
    /// --link-rate 1000 --disk-rate 125 --disk-iops 3000 --disk-latency 1000
    #[arg(long)]
    pub zones: bool,
    #[command(flatten)]
    link: LinkFlags,
    /// How much each host can send in all, in megabits a second
    #[arg(long, value_name = "MBIT")]
    link_rate: Option<NonZeroU32>,
    #[command(flatten)]
    disk: DiskFlags,
}

impl DiskFlags {
    /// The given limits, and the others from `base`.
    pub fn or(self, base: Speed) -> Speed {
        let latency = self.disk_latency.map(|us| Duration::from_micros(us.into()));
        Speed {
            rate_mb: self.disk_rate.unwrap_or(base.rate_mb),
            iops: self.disk_iops.unwrap_or(base.iops),
            latency: latency.unwrap_or(base.latency),
        }
    }
}

impl ZoneFlags {
    /// The conditions for this many servers.
    pub fn conditions(self, servers: usize) -> Conditions {
        let delay_us = self.link.delay.or(self.zones.then_some(ZONE_DELAY_US));
        Conditions {
            servers,
            delay: Duration::from_micros(delay_us.unwrap_or(0)),
            loss_permille: self.link.loss.unwrap_or(0),
            link_mbit: self.link_rate.or(ZONE_LINK_MBIT.filter(|_| self.zones)),
            disk: self.zones.then(|| self.disk.or(CLOUD_DISK)),
        }
    }
}

impl fmt::Display for Conditions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (round_trip, loss) = (self.delay * 2, f64::from(self.loss_permille) / 10.0);
        write!(
            f,
            "{} hosts, round trips of {round_trip:?}, {loss} % loss",
            self.servers
        )?;
        if let Some(rate) = self.link_mbit {
            write!(f, ", {rate} Mbit/s")?;
        }
        if let Some(Speed {
            rate_mb,
            iops,
            latency,
        }) = self.disk
        {
            write!(f, ", disks with {rate_mb} MB/s, {iops} IOPS and {latency:?}")?;
        }
        Ok(())
    }
}

fn permille(percent: &str) -> Result<u32, &'static str> {
    let (whole, tenths) = percent.split_once('.').unwrap_or((percent, "0"));
    match (whole.parse::<u8>(), format!("{whole}{tenths}").parse()) {
        (Ok(_), Ok(permille @ ..=1000)) if tenths.len() == 1 => Ok(permille),
        _ => Err("give a number from 0 to 100, with at most one decimal"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_loss_is_exact_or_refused() {
        assert_eq!(["0", "0.1", "3", "100"].map(permille), [0, 1, 30, 1000].map(Ok));
        for wrong in ["", "0.05", "100.1", "-1", "3%", "1."] {
            assert!(permille(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn zones_only_change_the_defaults() {
        let mut flags = ZoneFlags::default();
        assert_eq!(
            flags.conditions(3).to_string(),
            "3 hosts, round trips of 0ns, 0 % loss"
        );
        (flags.zones, flags.disk.disk_iops) = (true, NonZeroU32::new(500));
        assert_eq!(
            flags.conditions(3).to_string(),
            "3 hosts, round trips of 1.5ms, 0 % loss, 1000 Mbit/s, disks with 125 MB/s, 500 IOPS and 1ms"
        );
    }
}
