//! What the manager passes on about where the members of a pair run, and what they reach.

use super::*;
use crate::support::typed;

#[tokio::test(flavor = "multi_thread")]
async fn the_manager_names_a_members_host_and_bounds_what_the_member_adds() {
    let site = Site::in_memory(3).await;
    site.create("r").await.unwrap();
    let report = async |boot_id: &str, units: Vec<Vec<u8>>| {
        let member = MemberStatus {
            id: vec![1; 16],
            host: "made up".to_owned(),
            boot_id: boot_id.to_owned(),
            reached: Some(ReachedUnits { units }),
            ..MemberStatus::default()
        };
        let request = ReportMemberRequest {
            pair: "r".to_owned(),
            member: Some(member),
            ..ReportMemberRequest::default()
        };
        typed(site.client.clone().report_member(request).await)
    };
    report("boot", vec![site.id(A)]).await.unwrap();
    for refused in [
        report(&"b".repeat(65), Vec::new()).await,
        report("", vec![vec![1; 17]]).await,
        report("", vec![site.id(A); 100]).await,
    ] {
        assert_eq!(refused.unwrap_err().code, ErrorCode::Invalid);
    }
    let status = typed(site.client.clone().status(StatusRequest {}).await);
    let pair = status.unwrap().pairs.remove(0);
    let member = pair.members.into_iter().chain(pair.others).next().unwrap();
    assert_eq!((&*member.host, &*member.boot_id), ("192.0.2.1", "boot"));
    assert_eq!(member.reached.unwrap().units, [site.id(A)]);
}
