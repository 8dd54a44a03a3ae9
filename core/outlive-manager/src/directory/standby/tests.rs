//! When a standby manager takes over, and when it gives way.

use outlive_identity::Party;

use super::*;

#[test]
fn most_units_must_have_been_without_a_manager_for_a_while() {
    let patience = Duration::from_secs(2);
    let away = || Seen::Unreachable;
    let vacant = || Seen::Vacant(patience);
    let young = Seen::Vacant(patience / 2);
    for (seen, expected) in [
        (vec![vacant()], true),
        (vec![young.clone()], false),
        (vec![Seen::Managed], false),
        (vec![vacant(), away()], true),
        (vec![away(), vacant()], false),
        (vec![away(), vacant(), vacant()], true),
        (vec![Seen::Managed, vacant(), vacant()], true),
        (vec![away(), away(), vacant()], false),
        (vec![Seen::Managed, young, vacant()], false),
        (vec![Seen::Begun, vacant(), vacant()], false),
        (vec![vacant(), vacant(), Seen::Managed, away()], false),
    ] {
        assert_eq!(is_needed(&seen, patience), expected, "{seen:?}");
    }
}

#[test]
fn an_unfit_standby_gives_way_only_to_another_one_that_is_fit() {
    let process = |instance| ManagerProcess {
        instance,
        ..ManagerProcess::default()
    };
    let gives_way = |obstacle: Option<&'static str>, change: fn(&mut StandbyManager)| {
        let mut other = StandbyManager {
            process: Some(process(2)),
            units: 3,
            reached_units: 2,
            ..StandbyManager::default()
        };
        change(&mut other);
        let state = ManagerStateResponse {
            standbys: Some(outlive_proto::v1::StandbyManagers { heard: vec![other] }),
            ..ManagerStateResponse::default()
        };
        let answer = Answer {
            admin: Ok(state),
            data: Ok(()),
            refusal: None,
        };
        let asked = Asked {
            addresses: Vec::new(),
            answers: watch::channel(vec![answer]).1,
            process: Some(process(1)),
            obstacle: Arc::new(move |_| obstacle.map(str::to_owned)),
            _asking: JoinSet::new(),
        };
        asked.gives_way()
    };
    assert!(gives_way(Some("firewall"), |_| {}));
    assert!(!gives_way(None, |_| {}));
    let flaws: [fn(&mut StandbyManager); 5] = [
        |it| it.obstacle = "firewall".to_owned(),
        |it| it.reached_units = 1,
        |it| it.lacks_etcd = true,
        |it| it.silent_ms = HEARD_WITHIN_MS,
        |it| it.process.as_mut().unwrap().instance = 1,
    ];
    for flaw in flaws {
        assert!(!gives_way(Some("firewall"), flaw));
    }
}

#[tokio::test]
async fn a_unit_that_answers_but_takes_no_new_connection_is_not_counted() {
    // Bound, so that no other test gets the port, but not listening.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let addresses = [socket.local_addr().unwrap().to_string()];
    let folder = tempfile::tempdir().unwrap();
    let tls =
        outlive_identity::Folder::prepare(&folder.path().join("trust"), &[Party::Manager], &[]).unwrap();
    let tls = tls.client_tls(Party::Manager);
    let (sender, mut answers) = watch::channel(vec![Answer {
        admin: Ok(ManagerStateResponse::default()),
        data: Ok(()),
        refusal: None,
    }]);
    tokio::spawn(watch_admin_port(sender, 0, tls, addresses[0].clone()));
    answers.changed().await.unwrap();
    let obstacle: Obstacle = Arc::new(|_| None);
    let said = introduction(
        ManagerProcess::default(),
        &obstacle,
        &addresses,
        &answers.borrow(),
    );
    assert_eq!(said.reached_units, 0);
    assert!(said.missed.contains("no new connection"), "{}", said.missed);
}

#[test]
fn standby_managers_wait_for_different_times() {
    let drawn: Vec<_> = (0..16).map(|_| patience()).collect();
    assert!(drawn.iter().all(|patience| *patience >= UNMANAGED));
    assert!(drawn.iter().any(|patience| *patience != drawn[0]));
}

#[tokio::test(start_paused = true)]
async fn a_standby_backs_off_only_while_its_short_tenures_are_recent() {
    let standby = Standby::over(Arc::new(|_| unreachable!("it has no units")), &[]);
    let asked = Asked::every([limits::STANDBY_POLL; 2], &standby, &[]);
    assert_eq!(standby.delay(&asked), Duration::ZERO);
    let now = Instant::now().into_std();
    let standby = standby.backing_off(ElectionBackoff::default().replaced_at(now).replaced_at(now));
    assert!(standby.delay(&asked) > UNMANAGED);
    tokio::time::advance(Duration::from_secs(3600)).await;
    assert_eq!(standby.delay(&asked), Duration::ZERO);
}
