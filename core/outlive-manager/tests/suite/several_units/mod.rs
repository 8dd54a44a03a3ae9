//! Regions with copies on two of several units, while units fail and come back.
//!
//! These tests run twice: with the directory in the units' catalogs, and in etcd.

use std::sync::Arc;
use std::time::Duration;

use outlive_layout::view::{VIEW_BYTES, VIEW_OFFSETS, View, WITNESS_BYTES};
use outlive_layout::{MemberRole as Held, RegionId};
use outlive_proto::ControlError;
use outlive_proto::v1::region_event::Kind;
use outlive_proto::v1::*;

use crate::support::site::calls::{mirrored, open_reader};
use crate::support::site::{A, B, C, D};
use crate::support::{Calls, Client, Data, Watch, create};

mod copies;
mod creating;
mod damaged;
mod growing;
mod leaving;
mod members;
mod mirroring;
mod names;
mod owning;
mod placing;
mod replaced;
mod replacing;
mod restarting;
mod returning;
mod reverting;
mod silent;
mod standing_by;
mod upgrading;

type Site = crate::support::site::Site<{ super::ETCD }>;

const MIB: u64 = 1 << 20;

/// What a grant gives for each member, with what a data connection needs.
fn members(opened: &Opened) -> Vec<Opened> {
    let region = &opened.region;
    let member = |member: &Opened| Opened {
        region: region.clone(),
        ..member.clone()
    };
    opened.members.iter().map(member).collect()
}

/// Connects to all members that granted access.
fn connect(opened: &Opened) -> Vec<Data> {
    members(opened)
        .iter()
        .map(|member| Data::connect(member).unwrap())
        .collect()
}

/// Both copies of the view that a member has.
fn views(region: &Region, data: &mut Data) -> [Option<View>; 2] {
    let id = RegionId(region.id.as_slice().try_into().unwrap());
    VIEW_OFFSETS.map(|offset| View::decode(id, &data.read(offset, VIEW_BYTES as u64).unwrap()))
}

/// Writes a changed view to these members, as the region's first owner does.
fn change_view(region: &Region, members: &mut [Data], change: impl FnOnce(&mut View)) {
    let mut view = views(region, &mut members[0])[0].clone().unwrap();
    view.generation = 1;
    change(&mut view);
    let bytes = view.encode(RegionId(region.id.as_slice().try_into().unwrap()));
    for member in members {
        member.write(VIEW_OFFSETS[0], &bytes).unwrap().unwrap();
    }
}

/// The places of the members that granted access.
fn granted(site: &Site, opened: &Opened) -> Vec<usize> {
    let place = |member: &Opened| (A..=D).find(|place| site.id(*place) == member.unit).unwrap();
    let mut places: Vec<_> = opened.members.iter().map(place).collect();
    places.sort_unstable();
    places
}

/// Units that join while another one is unreachable.
#[tokio::test(flavor = "multi_thread")]
async fn a_unit_can_be_added_and_removed_while_another_one_is_unreachable() {
    let mut site = Site::with(4, |_| {}).await;
    site.remove(D).await.unwrap();
    site.close(C).await;
    site.add_unit(D).await.unwrap();
    let region = site.create("r").await.unwrap();
    assert_eq!(site.places(&region), [A, B, D]);
    site.reopen(C).await;
    site.agreed().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_region_is_created_on_a_unit_that_is_removed_meanwhile() {
    for removal_begins in [true, false] {
        let site = Site::with(4, |_| {}).await;
        site.create_on_first_three("first").await;
        let (removed, created);
        if removal_begins {
            (removed, created) = tokio::join!(site.remove(D), site.create("r"));
        } else {
            (created, removed) = tokio::join!(site.create("r"), site.remove(D));
        }
        let is_there = site.places(&created.unwrap()).contains(&D);
        assert_eq!(is_there, removed.is_err(), "{removed:?}");
    }
}
