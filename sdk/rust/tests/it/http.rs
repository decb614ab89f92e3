//! Outbound requests and sleeping, against mocks.

use std::assert_matches;
use std::io::{BufRead, Read};
use std::time::Duration;

use shardloom_guest::http::Request;
use shardloom_guest::testing::{MockResponse, Shard};
use shardloom_guest::{Call, Failure, Origin, Reply, State};

const URL: &str = "https://api.example.com/?q=1";

/// Writes a row, then replies with the body of the URL in the request.
fn get(call: &Call, state: &mut State) -> Result<Reply, Failure> {
    state.set("before", "1")?;
    Ok(Reply::text(call.fetch(Request::get(call.text()?))?.text()?))
}

#[test]
fn request_has_default_headers() {
    let mut shard = Shard::new(|call, _| {
        let request = Request::post("HTTPS://api.example.com?q=1#part").header("X-A", "1").json(&[1])?;
        let response = call.fetch(request)?;
        assert_eq!((response.status(), response.header("X-B")), (404, Some("2")));
        Reply::json(&response.json::<u32>()?)
    })
    .with_response(URL, MockResponse::new(404).header("x-b", "2").chunk("1").chunk("").chunk("2"));
    assert_eq!(shard.call("k", "", "").unwrap().body, b"12");
    let sent = shard.fetched().remove(0);
    let headers: Vec<String> = sent.headers.iter().map(|(name, value)| format!("{name}: {value}")).collect();
    assert_eq!(
        headers,
        ["x-a: 1", "content-type: application/json", "user-agent: shardloom", "content-length: 3"]
    );
    assert_eq!((&*sent.method, &*sent.url, &*sent.body), ("POST", URL, &b"[1]"[..]));
}

#[test]
fn readers_and_chunks_share_one_position() {
    let mut shard = Shard::new(|call, _| {
        let (mut response, mut line) = (call.fetch(Request::get(URL))?, String::new());
        response.read_line(&mut line).unwrap();
        assert_eq!((&*line, response.chunk()?), ("one\n", Some(b"tw".to_vec())));
        call.fetch(Request::new("PUT", URL).body_reader(response))?;
        Ok(Reply::empty())
    })
    .with_response(URL, MockResponse::new(200).chunk("on").chunk("e\ntw").chunk("o"));
    shard.call("k", "", "").unwrap();
    assert_eq!(shard.fetched()[1].body, b"o");
}

#[test]
fn interrupted_body_never_reads_as_complete() {
    let mut shard = Shard::new(|call, _| {
        let mut response = call.fetch(Request::get(URL))?;
        assert!(response.read_to_end(&mut Vec::new()).is_err());
        Ok(Reply::text(response.chunk().unwrap_err().code()))
    })
    .with_response(URL, MockResponse::new(200).chunk("one").interrupted("connection-terminated"));
    assert_eq!(shard.call("k", "", "").unwrap().body, b"connection-terminated");
}

#[test]
fn errors_fail_the_call() {
    let mut shard = Shard::new(get).with_response(URL, MockResponse::error("HTTP-request-denied"));
    for (url, message) in [
        (URL, "deploy with `--grant http:api.example.com`"),
        ("api.example.com", "and include a host"),
        ("ftp://api.example.com", "and include a host"),
        ("https://", "and include a host"),
        ("https://ada:secret@api.example.com", "use the authorization header"),
    ] {
        let result = shard.call("k", "", url);
        assert_matches!(result, Err(Failure::Failed(text)) if text.ends_with(message));
    }
    assert_eq!(shard.value("before"), None);
}

#[test]
#[should_panic(expected = "add Shard::with_response")]
fn request_without_mock_panics() {
    let _ = Shard::new(get).call("k", "", URL);
}

#[test]
fn query_from_a_handler_cannot_fetch() {
    let mut shard = Shard::new(|call, state| {
        if call.origin() == Origin::Client {
            assert!(
                state.questions().ask("other", "", "").unwrap_err().to_string().contains("request-denied")
            );
        }
        Ok(Reply::text(call.fetch(Request::get(URL))?.text()?))
    })
    .with_response(URL, MockResponse::new(200).chunk("one"));
    assert_eq!(shard.call("k", "", "").unwrap().body, b"one");
}

#[test]
fn sleep_is_recorded() {
    let mut shard = Shard::new(|call, _| {
        call.sleep(Duration::from_secs(600));
        Ok(Reply::empty())
    });
    shard.call("k", "", "").unwrap();
    assert_eq!(shard.slept(), Duration::from_secs(600));
}
