//! Scripts of requests to the test host, with their expected replies.

use shardloom_protocol::digest::Digest;

use super::*;

/// Runs a script of unencoded request lines in a project, and checks each reply.
fn check(change: impl FnOnce(&mut WorkloadSpec), script: &[(&str, &str)]) {
    let mut spec = WorkloadSpec { state_scope: StateScope::Object, ..WorkloadSpec::new(Digest([0; 32])) };
    change(&mut spec);
    let mut session =
        TestSessions::new(Some(ProjectWorkload { name: "shop".into(), spec, directory: ".".into() }));
    for (line, expected) in script {
        let mut words = line.split(' ');
        let first = LineBuilder::new(words.next().unwrap());
        let request = words.fold(first, |reply, word| reply.optional(Some(word).filter(|word| *word != "-")));
        let response = session.handle_line(request.into_line().trim_end());
        let (word, mut values) = LineReader::parse(response.trim_end_matches('\n'));
        let values =
            (0..response.matches(' ').count()).map(|_| values.optional().unwrap().unwrap_or("-".to_owned()));
        let response = std::iter::once(word.to_owned()).chain(values).collect::<Vec<_>>().join(" ");
        assert_eq!(response, *expected, "{line}");
    }
}

#[test]
fn state_is_per_key_and_transactional() {
    check(
        |_| (),
        &[
            ("begin ada add", "ok"),
            ("set - total 1", "ok"),
            ("end done", "ok"),
            ("begin bob add", "ok"),
            ("get - total", "ok -"),
            ("set - total 7", "ok"),
            ("end refused", "ok"),
            ("values", "ok"),
            ("begin ada get", "ok"),
            ("get - total", "ok 1"),
        ],
    );
}

#[test]
fn erase_commits_despite_full_state() {
    check(
        |_| (),
        &[
            ("begin ada add", "ok"),
            ("set - total 1", "ok"),
            ("set-timer tea after 5000 drink hot", "ok"),
            ("end done", "ok"),
            ("bounds 512 512 10 4096 1", "ok"),
            ("begin ada leave", "ok"),
            ("erase", "ok"),
            ("end failed", "ok"),
            ("begin ada leave", "ok"),
            ("get - total", "ok 1"),
            ("erase", "ok"),
            ("end done", "ok"),
            ("next-timer 1893456009000", "ok"),
            ("values", "ok"),
        ],
    );
}

#[test]
fn timer_fires_and_retries() {
    check(
        |_| (),
        &[
            ("begin ada plan", "ok"),
            ("set-timer tea after 5000 drink hot", "ok"),
            ("set-for - cup full 5500", "ok"),
            ("end done", "ok"),
            ("next-timer 1893456004999", "ok"),
            ("next-timer 1893456009000", "ok ada drink hot timer tea"),
            ("get - cup", "ok full"),
            ("end failed", "ok"),
            ("next-timer 1893456009000", "ok ada drink hot timer tea"),
            ("now", "ok 1893456006000"),
            ("get - cup", "ok -"),
            ("end done", "ok"),
            ("next-timer 1893456009000", "ok"),
        ],
    );
}

#[test]
fn failed_message_blocks_only_its_key() {
    check(
        |spec| spec.grants.push("call:billing".parse().unwrap()),
        &[
            ("begin ada pay", "ok"),
            ("send - bob take 1", "ok"),
            ("send billing ada note 2", "ok"),
            ("send - bob take 3", "ok"),
            ("send - eve take 4", "ok"),
            ("end done", "ok"),
            ("next-message", "ok bob take 1 message shop ada"),
            ("end failed", "ok"),
            ("next-message", "ok eve take 4 message shop ada"),
            ("end done", "ok"),
            ("next-message", "ok"),
            ("messages", "ok shop bob take 1 ada billing ada note 2 ada shop bob take 3 ada"),
            ("try-messages-again", "ok"),
            ("next-message", "ok bob take 1 message shop ada"),
        ],
    );
}

#[test]
fn nested_queries_and_committed_events() {
    check(
        |spec| spec.grants = ["ask:stock".parse().unwrap()].into(),
        &[
            ("begin ada add", "ok"),
            ("set - n 1", "ok"),
            ("publish added 1", "ok"),
            ("hint soon 1", "ok"),
            ("ask stock k get x", "ok"),
            (
                "ask bank k get x",
                "refused shop is not allowed to query \"bank\": add \"ask:bank\" to grants in \
                 shardloom.toml",
            ),
            ("ask - ada get x", "ok question shop ada"),
            ("get - n", "ok -"),
            ("publish added 2", "refused `publish` is not allowed in a query"),
            ("set - n 2", "ok"),
            ("end done", "failed the query tried to write"),
            ("end done", "ok"),
            ("begin ada add", "ok"),
            ("publish added 3", "ok"),
            ("end refused", "ok"),
            ("told", "ok ada hint soon 1 ada event added 1"),
            ("get - n", "ok 1"),
            ("begin ada add", "ok"),
            ("publish-binary added 4", "ok"),
            ("hint-binary soon 4", "ok"),
            ("end done", "ok"),
            ("told", "ok ada binary-hint soon 4 ada binary-event added 4"),
            ("question ada get", "ok"),
            ("ask - bob get x", "ok question shop ada"),
            (
                "ask - ada get x",
                "refused `ask` is not allowed in a query from another object or from `shardloom query`",
            ),
            ("end done", "ok"),
            ("publish added 5", "refused `publish` is not allowed in a query"),
        ],
    );
}

#[test]
fn applies_project_settings() {
    let restrict_spec = |spec: &mut WorkloadSpec| {
        spec.limits.value_bytes = Some(2);
        spec.read_only.insert("get".into());
    };
    let not_granted =
        r#"refused shop is not allowed to send to "mail": add "call:mail" to grants in shardloom.toml"#;
    check(
        restrict_spec,
        &[
            ("begin ada get", "ok"),
            ("set - k abc", "too-large the value has 3 bytes; value_bytes allows 2"),
            ("send mail ada note 2", not_granted),
            ("set - k ab", "ok"),
            (
                "end done",
                r#"error "get" tried to write, but is listed under read_only in shardloom.toml or declared as a query"#,
            ),
            ("values", "ok"),
        ],
    );
}

#[test]
fn sockets_get_committed_frames_until_closed() {
    let [first, second] = [1, 2].map(|id| format!("{id:032x}"));
    let script = [
        ("begin-connect ada talk", "ok $1"),
        ("socket-attach $1 blue", "ok"),
        ("socket-broadcast text lost", "ok"),
        ("discard", "ok"),
        ("socket-attach $1 red", "ok"),
        ("socket-broadcast text hi", "ok"),
        ("end done", "ok"),
        ("begin-connect ada talk", "ok $2"),
        ("sockets - 9", "ok $1 red $2 "),
        ("socket-send $1 text rejected", "ok"),
        ("end refused", "ok"),
        ("begin-close ada $2", "ok"),
        ("begin ada kick", "ok"),
        (
            "socket-close $1 1005 no",
            "invalid 1005 is not a valid close code: use 1000, or your own from 4000 to 4999",
        ),
        ("socket-close $1 4000 bye", "ok"),
        ("socket-attachment $1", "ok -"),
        ("end done", "ok"),
        ("frames $1", "ok text hi close 4000 bye"),
        ("begin-close ada $1", "ok red"),
    ];
    let expand = |text: &str| text.replace("$1", &first).replace("$2", &second);
    let script = script.map(|(line, reply)| (expand(line), expand(reply)));
    check(|_| (), &script.each_ref().map(|(line, reply)| (line.as_str(), reply.as_str())));
}

#[test]
fn declared_settings_last_until_reset() {
    check(
        |spec| spec.state_scope = StateScope::Shard,
        &[
            (r#"declare {"state_scope":"object","limits":{"value_bytes":2}}"#, "ok"),
            ("begin ada add", "ok"),
            ("set - k abc", "too-large the value has 3 bytes; value_bytes allows 2"),
            ("set - k ab", "ok"),
            ("end done", "ok"),
            ("begin bob get", "ok"),
            ("get - k", "ok -"),
            ("reset", "ok shop"),
            ("set - k abc", "ok"),
        ],
    );
}
