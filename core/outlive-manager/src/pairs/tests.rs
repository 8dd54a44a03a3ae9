use outlive_proto::v1::{PairOrder, Role};

use super::member::PRESENT;
use super::*;

fn report(id: u8, role: Role, generation: u64, wait_ms: u64) -> ReportMemberRequest {
    let member = MemberStatus {
        id: vec![id; 16],
        address: format!("member-{id}"),
        role: role.into(),
        generation,
        ..MemberStatus::default()
    };
    ReportMemberRequest {
        pair: "p".into(),
        member: Some(member),
        wait_ms,
        ..Default::default()
    }
}

async fn pair() -> Arc<Pairs> {
    let pairs = Arc::new(Pairs::default());
    pairs.report(report(1, Role::Primary, 4, 0), None).await.unwrap();
    pairs.report(report(2, Role::Backup, 4, 0), None).await.unwrap();
    pairs
}

#[tokio::test(start_paused = true)]
async fn a_long_poll_hears_of_a_switchover_immediately_and_the_successor_ends_it() {
    let pairs = pair().await;
    let begun = Instant::now();
    let poll = tokio::spawn({
        let pairs = Arc::clone(&pairs);
        async move { pairs.report(report(1, Role::Primary, 4, 10_000), None).await }
    });
    let backup = tokio::spawn({
        let pairs = Arc::clone(&pairs);
        async move { pairs.report(report(2, Role::Backup, 4, 10_000), None).await }
    });
    tokio::task::yield_now().await;
    let switch = tokio::spawn({
        let pairs = Arc::clone(&pairs);
        async move { pairs.switchover("p", "", Duration::from_secs(5)).await }
    });
    assert!(poll.await.unwrap().unwrap().switchover);
    assert_eq!(
        begun.elapsed(),
        Duration::ZERO,
        "the request must not wait for the next report"
    );
    assert!(!backup.is_finished(), "only the primary is asked");
    pairs.report(report(1, Role::Backup, 4, 0), None).await.unwrap();
    pairs.report(report(2, Role::Primary, 5, 0), None).await.unwrap();
    let done = switch.await.unwrap().unwrap();
    assert_eq!(
        (done.old_primary.as_str(), done.new_primary.as_str()),
        ("member-1", "member-2")
    );
    let after = pairs.report(report(2, Role::Primary, 5, 0), None).await.unwrap();
    assert!(!after.switchover, "the request ends with the switchover");
}

#[tokio::test(start_paused = true)]
async fn a_primary_that_has_taken_its_region_back_is_not_asked_again() {
    let (pairs, begun) = (pair().await, Instant::now());
    let member = async {
        assert!(
            pairs
                .report(report(1, Role::Primary, 4, 10_000), None)
                .await
                .unwrap()
                .switchover
        );
        assert!(
            !pairs
                .report(report(1, Role::Primary, 5, 0), None)
                .await
                .unwrap()
                .switchover
        );
    };
    let (ended, ()) = tokio::join!(pairs.switchover("p", "", Duration::from_secs(5)), member);
    assert!(ended.unwrap_err().message.contains("member-1 is primary again"));
    assert_eq!(begun.elapsed(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn a_switchover_that_nobody_follows_times_out_and_is_taken_back() {
    let pairs = pair().await;
    let error = pairs
        .switchover("p", "", Duration::from_millis(300))
        .await
        .unwrap_err();
    assert_eq!(error.code, ErrorCode::TimedOut);
    assert!(error.message.contains("member-1"), "{error}");
    assert!(
        !pairs
            .report(report(1, Role::Primary, 4, 0), None)
            .await
            .unwrap()
            .switchover
    );
}

#[tokio::test(start_paused = true)]
async fn without_primary_or_backup_there_is_nobody_to_ask() {
    let pairs = Pairs::default();
    let asked = async |pairs: &Pairs| {
        pairs
            .switchover("p", "", Duration::from_secs(1))
            .await
            .unwrap_err()
    };
    assert_eq!(asked(&pairs).await.code, ErrorCode::NoSuchPair);
    pairs.report(report(1, Role::Primary, 4, 0), None).await.unwrap();
    assert!(asked(&pairs).await.message.contains("no backup"));
    tokio::time::advance(PRESENT).await;
    pairs.report(report(2, Role::Backup, 4, 0), None).await.unwrap();
    assert!(asked(&pairs).await.message.contains("no primary"));
}

#[tokio::test(start_paused = true)]
async fn one_switchover_at_a_time() {
    let pairs = pair().await;
    let first = pairs.switchover("p", "", Duration::from_secs(1));
    let second = async {
        tokio::task::yield_now().await;
        pairs.switchover("p", "", Duration::from_secs(1)).await
    };
    let (first, second) = tokio::join!(first, second);
    assert_eq!(first.unwrap_err().code, ErrorCode::TimedOut);
    assert_eq!(second.unwrap_err().code, ErrorCode::Invalid);
}

/// Each member's address, its state, and the reason for it.
fn said(pairs: &Pairs) -> Vec<(String, MemberState, String)> {
    let status = pairs.status(|_| true).remove(0);
    assert!(
        status
            .members
            .iter()
            .all(|member| matches!(member.state(), MemberState::Primary | MemberState::Backup))
    );
    let all = status.members.into_iter().chain(status.others);
    all.map(|member| (member.address.clone(), member.state(), member.why))
        .collect()
}

#[tokio::test(start_paused = true)]
async fn members_that_are_silent_or_leave_are_dropped() {
    let pairs = pair().await;
    let takeover = Takeover {
        generation: 5,
        ..Takeover::default()
    };
    let mut told = report(2, Role::Backup, 4, 0);
    told.takeover = Some(takeover.clone());
    pairs.report(told, None).await.unwrap();
    assert_eq!(pairs.status(|_| true)[0].members.len(), 2);
    assert_eq!(pairs.status(|_| true)[0].last_takeover, Some(takeover));
    let mut leaving = report(1, Role::Primary, 4, 10_000);
    leaving.leaving = true;
    pairs.report(leaving, None).await.unwrap();
    assert_eq!(pairs.status(|_| true)[0].members.len(), 1);
    tokio::time::advance(PRESENT).await;
    let status = pairs.status(|_| true).remove(0);
    assert!(status.members.is_empty(), "neither serves nor follows");
    let silent_ms = status.others.iter().map(|member| u128::from(member.silent_ms));
    assert_eq!(silent_ms.collect::<Vec<_>>(), [PRESENT.as_millis(); 2]);
    let (left, silent) = ("it left".to_owned(), "it has fallen silent".to_owned());
    let gone = ("member-2".to_owned(), MemberState::Gone, silent);
    let stopped = ("member-1".to_owned(), MemberState::Stopped, left);
    assert_eq!(said(&pairs), [gone.clone(), stopped]);
    // A member that left on request is soon forgotten; one that vanished is shown for longer.
    tokio::time::advance(limits::MEMBER_ENDED).await;
    assert_eq!(said(&pairs), [gone]);
    tokio::time::advance(limits::MEMBER_LOST).await;
    assert!(pairs.status(|_| true).is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_member_whose_connection_ends_is_gone_immediately_and_back_with_its_next_report() {
    let pairs = pair().await;
    let source = "127.0.0.1:4000".parse().unwrap();
    let line = pairs.lines.open(source);
    let reported = report(1, Role::Primary, 4, 0);
    pairs.report(reported.clone(), Some(source)).await.unwrap();
    assert_eq!(said(&pairs)[0].1, MemberState::Primary);
    drop(line);
    let (address, state, why) = said(&pairs).remove(1);
    assert_eq!((address.as_str(), state), ("member-1", MemberState::Gone));
    assert_eq!(why, "its connection to the manager ended");
    let asked = pairs.switchover("p", "", Duration::from_secs(1)).await;
    assert!(asked.unwrap_err().message.contains("no primary"));
    let _line = pairs.lines.open(source);
    pairs.report(reported, Some(source)).await.unwrap();
    assert_eq!(said(&pairs)[0].1, MemberState::Primary);
}

#[tokio::test(start_paused = true)]
async fn a_member_says_why_it_stopped_until_it_is_started_again() {
    let pairs = pair().await;
    let mut stopped = report(1, Role::Primary, 4, 0);
    stopped.leaving = true;
    stopped.member.as_mut().unwrap().why = "crash loop".into();
    pairs.report(stopped, None).await.unwrap();
    let why = (
        "member-1".to_owned(),
        MemberState::Stopped,
        "crash loop".to_owned(),
    );
    assert_eq!(said(&pairs)[1], why);
    tokio::time::advance(Duration::from_millis(1)).await;
    let mut again = report(3, Role::Backup, 4, 0);
    let member = again.member.as_mut().unwrap();
    member.address = "member-1".into();
    member.state = MemberState::Starting.into();
    pairs.report(again, None).await.unwrap();
    let now = said(&pairs)
        .into_iter()
        .map(|(address, state, _)| (address, state));
    assert_eq!(
        now.collect::<Vec<_>>(),
        [
            ("member-2".to_owned(), MemberState::Backup),
            ("member-1".to_owned(), MemberState::Starting)
        ]
    );
}

#[tokio::test(start_paused = true)]
async fn a_primary_that_was_replaced_and_goes_on_saying_so_is_fenced() {
    let pairs = pair().await;
    pairs.report(report(2, Role::Primary, 5, 0), None).await.unwrap();
    pairs.report(report(1, Role::Primary, 4, 0), None).await.unwrap();
    let states = said(&pairs)
        .into_iter()
        .map(|(address, state, _)| (address, state));
    assert_eq!(
        states.collect::<Vec<_>>(),
        [
            ("member-2".to_owned(), MemberState::Primary),
            ("member-1".to_owned(), MemberState::Fenced)
        ]
    );
    // Generations of different regions cannot be compared.
    let held_in = |region: u8| {
        let held = HeldState {
            region: vec![region; 16],
            ..HeldState::default()
        };
        Some(held)
    };
    for (id, generation) in [(1, 4), (2, 5)] {
        let mut other = report(id, Role::Primary, generation, 0);
        other.member.as_mut().unwrap().held = held_in(id);
        pairs.report(other, None).await.unwrap();
    }
    assert!(
        said(&pairs)
            .iter()
            .all(|(_, state, _)| *state == MemberState::Primary)
    );
}

#[tokio::test(start_paused = true)]
async fn the_tables_are_bounded() {
    let pairs = Pairs::default();
    for start in 0..100 {
        pairs
            .report(report(start, Role::Backup, 1, 0), None)
            .await
            .unwrap();
    }
    assert_eq!(pairs.status(|_| true)[0].members.len(), limits::MEMBERS_PER_PAIR);
    for number in 1..limits::PAIRS {
        let mut other = report(1, Role::Backup, 1, 0);
        other.pair = format!("pair-{number}");
        pairs.report(other, None).await.unwrap();
    }
    let mut beyond = report(1, Role::Backup, 1, 0);
    beyond.pair = "beyond".into();
    assert_eq!(
        pairs.report(beyond.clone(), None).await.unwrap_err().code,
        ErrorCode::Limit
    );
    tokio::time::advance(limits::MEMBER_SILENT).await;
    pairs.report(beyond, None).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn reports_are_checked() {
    let pairs = Pairs::default();
    let mut nameless = report(1, Role::Backup, 1, 0);
    nameless.pair = String::new();
    let mut idless = report(1, Role::Backup, 1, 0);
    idless.member.as_mut().unwrap().id.pop();
    let mut long = report(1, Role::Backup, 1, 0);
    long.member.as_mut().unwrap().address = "x".repeat(limits::OWNER_BYTES + 1);
    let memberless = ReportMemberRequest {
        pair: "p".into(),
        ..Default::default()
    };
    for request in [nameless, idless, long, memberless] {
        assert_eq!(
            pairs.report(request, None).await.unwrap_err().code,
            ErrorCode::Invalid
        );
    }
    assert!(pairs.status(|_| true).is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_primary_that_was_succeeded_is_not_shown_as_one() {
    let pairs = pair().await;
    pairs.report(report(2, Role::Primary, 5, 0), None).await.unwrap();
    let members = |pairs: &Pairs| {
        let status = pairs.status(|_| true).remove(0);
        let members = status.members.into_iter();
        members
            .map(|member| (member.address.clone(), member.role()))
            .collect::<Vec<_>>()
    };
    assert_eq!(members(&pairs), [("member-2".into(), Role::Primary)]);
    pairs.report(report(1, Role::Backup, 5, 0), None).await.unwrap();
    assert_eq!(
        members(&pairs),
        [
            ("member-2".into(), Role::Primary),
            ("member-1".into(), Role::Backup)
        ]
    );
}

#[tokio::test(start_paused = true)]
async fn a_member_that_has_written_its_state_again_is_not_asked_to_hand_over() {
    let holding = |role: Role, missing: &str| {
        let mut report = report(1, role, 4, 0);
        let member = report.member.as_mut().unwrap();
        member.missing = missing.into();
        if !missing.is_empty() {
            member.state = MemberState::Holding.into();
        }
        member.held = Some(HeldState {
            generation: 4,
            ..Default::default()
        });
        report
    };
    let pairs = Arc::new(Pairs::default());
    let first = pairs.report(holding(Role::Backup, "its region"), None).await;
    assert!(!first.unwrap().rehome, "nobody has asked");
    let rehomed = tokio::spawn({
        let pairs = Arc::clone(&pairs);
        async move { pairs.rehome("p", Duration::from_secs(5)).await }
    });
    tokio::task::yield_now().await;
    let asked = pairs
        .report(holding(Role::Backup, "its region"), None)
        .await
        .unwrap();
    assert!(asked.rehome && !asked.switchover);
    let served = pairs.report(holding(Role::Primary, ""), None).await.unwrap();
    assert!(!served.rehome && !served.switchover, "it has done what was asked");
    rehomed.await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_newest_state_is_written_though_its_member_does_not_wait_yet() {
    let holding = |id, state: MemberState, sequence| {
        let mut report = report(id, Role::Backup, 4, 0);
        let member = report.member.as_mut().unwrap();
        member.state = state.into();
        if state == MemberState::Holding {
            member.missing = "its region".into();
        }
        member.held = Some(HeldState {
            generation: 4,
            sequence,
            ..Default::default()
        });
        report
    };
    let pairs = Arc::new(Pairs::default());
    let newest = holding(1, MemberState::Starting, 9);
    pairs.report(newest, None).await.unwrap();
    let early = pairs.rehome("p", Duration::from_secs(5)).await;
    assert_eq!(
        early.unwrap_err().code,
        ErrorCode::NoSuchPair,
        "nobody misses anything"
    );
    let older = holding(2, MemberState::Holding, 8);
    pairs.report(older.clone(), None).await.unwrap();
    let _rehomed = tokio::spawn({
        let pairs = Arc::clone(&pairs);
        async move { pairs.rehome("p", Duration::from_secs(5)).await }
    });
    tokio::task::yield_now().await;
    assert!(!pairs.report(older, None).await.unwrap().rehome);
    let waits_now = holding(1, MemberState::Holding, 9);
    assert!(pairs.report(waits_now, None).await.unwrap().rehome);
}

/// Reports, and once more to confirm the answer. Returns the second answer.
async fn obey(pairs: &Pairs, id: u8, role: Role) -> ReportMemberResponse {
    let mut request = report(id, role, 4, 0);
    let orders = pairs.report(request.clone(), None).await.unwrap();
    let member = request.member.as_mut().unwrap();
    (member.stays_back, member.pause) = (orders.stay_back, orders.pause);
    pairs.report(request, None).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_primary_hands_over_to_a_named_backup_only_when_the_others_stay_back() {
    let pairs = pair().await;
    obey(&pairs, 3, Role::Backup).await;
    let to = async |to| pairs.switchover("p", to, Duration::from_secs(1)).await;
    assert!(
        to("member")
            .await
            .unwrap_err()
            .message
            .contains("member-2, member-3")
    );
    let members = async {
        assert!(!obey(&pairs, 1, Role::Primary).await.switchover);
        assert!(obey(&pairs, 2, Role::Backup).await.stay_back);
        assert!(!obey(&pairs, 3, Role::Backup).await.stay_back);
        assert!(obey(&pairs, 1, Role::Primary).await.switchover);
        pairs.report(report(3, Role::Primary, 5, 0), None).await.unwrap();
    };
    let (done, ()) = tokio::join!(biased; to("member-3"), members);
    assert_eq!(done.unwrap().new_primary, "member-3");
    assert!(!obey(&pairs, 2, Role::Backup).await.stay_back);
}

#[tokio::test(start_paused = true)]
async fn a_pause_counts_when_all_members_have_confirmed_it_and_the_next_manager_learns_it_from_them() {
    let pairs = pair().await;
    tokio::time::sleep(limits::MEMBERS_REPORT).await;
    let pause = async || {
        pairs
            .direct("p", PairOrder::Pause, Duration::from_millis(100))
            .await
    };
    assert_eq!(pause().await.unwrap_err().code, ErrorCode::TimedOut);
    let orders = obey(&pairs, 2, Role::Backup).await;
    assert!(
        pause()
            .await
            .unwrap_err()
            .message
            .contains("member-1 did not obey")
    );
    obey(&pairs, 1, Role::Primary).await;
    assert_eq!(pause().await.unwrap().obeyed.len(), 2);
    let (next, mut request) = (Pairs::default(), report(2, Role::Backup, 4, 0));
    request.member.as_mut().unwrap().pause = orders.pause;
    assert!(next.report(request, None).await.unwrap().stay_back);
    assert!(next.status(|_| true)[0].paused);
}

async fn leave(pairs: &Pairs, id: u8, role: Role) {
    let mut request = report(id, role, 4, 0);
    request.leaving = true;
    pairs.report(request, None).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_pair_counts_as_stopped_only_after_an_order_and_until_a_member_reports() {
    let pairs = Pairs::default();
    tokio::time::sleep(limits::MEMBERS_REPORT).await;
    let stop = || pairs.direct("p", PairOrder::Stop, Duration::from_secs(1));
    let is_stopped = || pairs.status(|_| true)[0].stopped;
    obey(&pairs, 1, Role::Primary).await;
    let (stopped, ()) = tokio::join!(biased; stop(), async {
        while !obey(&pairs, 1, Role::Primary).await.stop {
            tokio::task::yield_now().await;
        }
        leave(&pairs, 1, Role::Primary).await;
    });
    assert!(stopped.is_ok() && is_stopped());

    // As in a reboot.
    obey(&pairs, 2, Role::Primary).await;
    leave(&pairs, 2, Role::Primary).await;
    tokio::time::advance(2 * limits::MEMBER_ENDED).await;
    assert!(!is_stopped());
    stop().await.unwrap();
    assert!(pairs.status(|_| true).is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_stop_does_not_wait_for_a_switchover() {
    let pairs = Pairs::default();
    tokio::time::sleep(limits::MEMBERS_REPORT).await;
    obey(&pairs, 1, Role::Primary).await;
    obey(&pairs, 2, Role::Backup).await;
    let switchover = pairs.switchover("p", "", Duration::from_millis(10));
    let stop = pairs.direct("p", PairOrder::Stop, Duration::from_secs(1));
    let (switched, stopped, ()) = tokio::join!(biased; switchover, stop, async {
        // The end of the switchover must not withdraw the stop.
        tokio::time::sleep(Duration::from_millis(20)).await;
        for (id, role) in [(2, Role::Backup), (1, Role::Primary)] {
            assert!(obey(&pairs, id, role).await.stop);
            leave(&pairs, id, role).await;
        }
    });
    assert!(switched.is_err() && stopped.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_stop_outlasts_the_return_of_a_backup_that_was_cut_off() {
    let pairs = Pairs::default();
    obey(&pairs, 2, Role::Backup).await;
    tokio::time::sleep(limits::MEMBERS_REPORT + limits::MEMBER_SILENT).await;
    let stopped = pairs.direct("p", PairOrder::Stop, Duration::from_secs(1)).await;
    assert_eq!(stopped.unwrap().silent.len(), 1);
    obey(&pairs, 2, Role::Backup).await;
    leave(&pairs, 2, Role::Backup).await;
    assert!(pairs.status(|_| true).iter().all(|pair| pair.stopped));
}

#[tokio::test(start_paused = true)]
async fn a_stop_outlasts_the_return_of_a_primary_only_if_that_was_replaced() {
    for (role, generation, stays) in [
        (Role::Primary, 3, true),
        (Role::Unspecified, 0, true),
        (Role::Primary, 5, false),
    ] {
        let pairs = Pairs::default();
        pairs.report(report(1, Role::Primary, 3, 0), None).await.unwrap();
        obey(&pairs, 2, Role::Primary).await;
        tokio::time::sleep(limits::MEMBERS_REPORT + PRESENT).await;
        leave(&pairs, 2, Role::Primary).await;
        pairs
            .direct("p", PairOrder::Stop, Duration::from_secs(1))
            .await
            .unwrap();
        pairs.report(report(1, role, generation, 0), None).await.unwrap();
        leave(&pairs, 1, Role::Unspecified).await;
        assert_eq!(pairs.attendance("p").is_stopped, stays, "{role:?} {generation}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_whose_host_has_started_another_one_is_not_called_silent() {
    let pairs = Pairs::default();
    let on = |id, host: &str, boot: &str| {
        let mut request = report(id, Role::Backup, 4, 0);
        let member = request.member.as_mut().unwrap();
        (member.host_name, member.boot_id) = (host.to_owned(), boot.to_owned());
        pairs.report(request, None)
    };
    on(1, "rebooted", "first").await.unwrap();
    on(2, "busy", "only").await.unwrap();
    tokio::time::advance(PRESENT.max(limits::MEMBERS_REPORT)).await;
    on(3, "rebooted", "second").await.unwrap();
    on(4, "busy", "only").await.unwrap();
    // A hidden boot id shows no reboot.
    on(5, "busy", "").await.unwrap();
    let directed = pairs.direct("p", PairOrder::Resume, Duration::ZERO).await;
    assert_eq!(directed.unwrap().silent, ["member-2"]);
}

#[tokio::test(start_paused = true)]
async fn a_status_shows_of_passwords_only_which_are_equal() {
    let pairs = Pairs::default();
    let with = |id, password: &[u8]| {
        let mut request = report(id, Role::Backup, 4, 0);
        let clients = request.member.as_mut().unwrap().clients.get_or_insert_default();
        (clients.password, clients.arguments) = (password.to_vec(), password.to_vec());
        pairs.report(request, None)
    };
    for (id, password) in (1..).zip(["one", "other", "one", ""]) {
        with(id, password.as_bytes()).await.unwrap();
    }
    with(5, &[0; limits::DIGEST_BYTES + 1]).await.unwrap_err();
    let members = pairs.status(|_| true).remove(0).members.into_iter();
    let shown: Vec<_> = members.map(|it| it.clients.unwrap()).collect();
    assert!(shown.iter().all(|it| it.arguments == it.password));
    let shown: Vec<_> = shown.into_iter().map(|it| it.password).collect();
    assert_eq!(shown, [vec![0], vec![1], vec![0], vec![]]);
}

#[tokio::test(start_paused = true)]
async fn a_backup_starts_late_only_while_a_fitter_one_reports() {
    let pairs = Pairs::default();
    let is_late = async |id, role, password: &str, warning: &str| {
        let mut request = report(id, role, 4, 0);
        let member = request.member.as_mut().unwrap();
        member.clients.get_or_insert_default().password = password.into();
        member.warning = warning.into();
        pairs.report(request, None).await.unwrap().takeover_delay_ms > 0
    };
    is_late(1, Role::Primary, "right", "").await;
    // The primary hands over.
    is_late(1, Role::Backup, "right", "").await;
    assert!(!is_late(2, Role::Backup, "wrong", "").await);
    assert!(!is_late(3, Role::Backup, "right", "a full disk").await);
    assert!(is_late(2, Role::Backup, "wrong", "").await);
    assert!(!is_late(4, Role::Backup, "right", "").await);
    assert!(is_late(3, Role::Backup, "right", "a full disk").await);
    tokio::time::advance(PRESENT).await;
    assert!(!is_late(2, Role::Backup, "wrong", "").await);
}

#[tokio::test(start_paused = true)]
async fn a_switchover_knows_a_member_by_the_name_of_its_host() {
    let pairs = pair().await;
    let mut named = report(1, Role::Primary, 4, 0);
    named.member.as_mut().unwrap().host_name = "db1".into();
    pairs.report(named, None).await.unwrap();
    let refused = pairs.switchover("p", "db1", Duration::from_secs(1)).await;
    assert!(refused.unwrap_err().message.contains("member-1 is the primary"));
}

#[tokio::test(start_paused = true)]
async fn a_switchover_waits_a_moment_for_a_backup_that_connects_again() {
    let (pairs, source) = (pair().await, "127.0.0.1:4000".parse().unwrap());
    let line = pairs.lines.open(source);
    let backup = || report(2, Role::Backup, 4, 0);
    pairs.report(backup(), Some(source)).await.unwrap();
    drop(line);
    let members = async {
        pairs.report(backup(), None).await.unwrap();
        let asked = pairs.report(report(1, Role::Primary, 4, 10_000), None).await;
        assert!(asked.unwrap().switchover);
        pairs.report(report(2, Role::Primary, 5, 0), None).await.unwrap();
    };
    let (done, ()) = tokio::join!(biased; pairs.switchover("p", "", Duration::from_secs(5)), members);
    assert_eq!(done.unwrap().new_primary, "member-2");
}

#[tokio::test(start_paused = true)]
async fn a_stop_tells_a_killed_member_from_one_whose_connection_has_timed_out() {
    let pairs = Pairs::default();
    for (id, silence) in [(1, Duration::ZERO), (2, PRESENT)] {
        let source = SocketAddr::from(([127, 0, 0, id], 4000));
        let _line = pairs.lines.open(source);
        pairs
            .report(report(id, Role::Backup, 4, 0), Some(source))
            .await
            .unwrap();
        tokio::time::advance(silence).await;
    }
    let stopped = pairs.direct("p", PairOrder::Stop, Duration::ZERO).await;
    assert_eq!(stopped.unwrap().silent, ["member-2"]);
}

/// Returns how long the manager lets the primary of [`pair`] watch its orders.
async fn watch_orders(pairs: &Pairs) -> Duration {
    let (mut watch, begun) = (report(1, Role::Primary, 4, 10_000), Instant::now());
    watch.asks = true;
    pairs.report(watch, None).await.unwrap();
    begun.elapsed()
}

#[tokio::test(start_paused = true)]
async fn a_resting_member_is_woken_for_each_order() {
    for order in [PairOrder::Pause, PairOrder::Stop] {
        let pairs = pair().await;
        let (watched, _) = tokio::join!(watch_orders(&pairs), pairs.direct("p", order, PRESENT));
        assert!((limits::MEMBERS_REPORT..PRESENT).contains(&watched), "{order:?}");
    }
    let pairs = pair().await;
    let (watched, _) = tokio::join!(watch_orders(&pairs), pairs.switchover("p", "", PRESENT));
    assert_eq!(watched, Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn a_watch_is_no_sign_of_life() {
    let pairs = pair().await;
    let look = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        let members = pairs.status(|_| true).remove(0).members;
        assert_eq!([members[0].silent_ms, members[1].silent_ms], [1000; 2]);
    };
    tokio::join!(watch_orders(&pairs), look);
    assert!(pairs.status(|_| true)[0].members.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_report_that_arrives_after_its_member_has_left_changes_nothing() {
    let pairs = pair().await;
    let late = || pairs.report(report(1, Role::Primary, 4, 0), None);
    leave(&pairs, 1, Role::Backup).await;
    let before = said(&pairs);
    late().await.unwrap();
    assert_eq!(said(&pairs), before);

    pairs.forget("p");
    late().await.unwrap();
    assert!(pairs.status(|_| true).is_empty());
}
