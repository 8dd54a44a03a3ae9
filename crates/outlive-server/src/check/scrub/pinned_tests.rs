//! The scrub repairs a medium from the pinned memory in front of it.

use outlive_fabric::verbs::{Cached, Pin, Uncached};
use outlive_fabric::{Connection, ConnectionId, Refusal, TicketId};
use outlive_layout::geometry::CONTROL_OFFSETS;
use outlive_media::superblock::BLOCK;
use outlive_media::{Media, Stored, Volume};
use outlive_proto::v1::{AdmitRequest, AttachRequest, Extent, ProgramRequest};
use outlive_unit::{AttachSecret, UnitOptions};

use super::*;
use crate::check::fsck::power::{REGION, REGION_BYTES, medium};

const SECRET: [u8; 32] = [1; 32];
const TICKET: TicketId = TicketId([2; 16]);

#[tokio::test]
async fn damage_is_repaired_if_it_came_after_the_region_was_pinned_and_reported_otherwise() {
    let (media, places) = medium();
    let volume = Volume::start(media.medium(), Stored::Before).unwrap();
    let unit = Unit::on(volume, UnitOptions::new(AttachSecret::new(SECRET)));
    unit.allow_rdma_memory(1 << 20).unwrap();
    let [earlier, later] = CONTROL_OFFSETS.map(|offset| places.region + offset);
    let findings = || {
        let mut task = Task::new(&unit, Schedule::default());
        while task.state.ended_unix_ms == 0 {
            task.step();
        }
        unit.scrub_told().unwrap().findings
    };
    media.store(earlier, b"rot").unwrap();
    let before = findings();
    assert_eq!(before.len(), 1);

    let _cached = pin_region(&unit, places.region).await;
    let (mut whole, mut found) = ([0; 3], [0; 3]);
    media.load(later, &mut whole).unwrap();
    media.store(later, b"rot").unwrap();
    media.flush().unwrap();
    assert_eq!(findings(), before);
    media.persistent().read(later, &mut found);
    assert_eq!(found, whole);
}

/// Does what a manager and an RDMA client do, for the region whose data begins at `data_start`.
async fn pin_region(unit: &Unit, data_start: u64) -> Cached {
    let mut admin = unit.admin_client();
    let attach = AttachRequest {
        proof: SECRET.to_vec(),
        build: Some(outlive_proto::v1::Build::current()),
        ..Default::default()
    };
    let manager_generation = admin
        .attach(attach)
        .await
        .unwrap()
        .into_inner()
        .manager_generation;
    let program = ProgramRequest {
        manager_generation,
        region: REGION.0.to_vec(),
        extents: vec![Extent {
            start: data_start - BLOCK,
            len: BLOCK + REGION_BYTES,
        }],
        data_len: REGION_BYTES,
        min_generation: 0,
    };
    admin.program(program).await.unwrap();
    let admit = AdmitRequest {
        manager_generation,
        region: REGION.0.to_vec(),
        identity: "reader".to_owned(),
        ticket_id: TICKET.0.to_vec(),
        secret: SECRET.to_vec(),
        valid_ms: 60_000,
        ..Default::default()
    };
    admin.admit(admit).await.unwrap();
    let ticket = unit.admission().challenge(TICKET, &Client).unwrap();
    let exposure = unit
        .admission()
        .admit(&ticket, Arc::new(Client))
        .unwrap()
        .exposure;
    let pin: Pin = Arc::new(|_| Ok(()));
    loop {
        match exposure.cache(&pin) {
            Err(Uncached::Loading) => std::thread::yield_now(),
            answer => return answer.unwrap(),
        }
    }
}

struct Client;

impl Connection for Client {
    fn id(&self) -> ConnectionId {
        ConnectionId(1)
    }

    fn peer(&self) -> String {
        "an adapter".to_owned()
    }

    fn stop(&self, _: Refusal) {}

    fn await_stopped(&self, _: Duration) -> bool {
        true
    }
}
