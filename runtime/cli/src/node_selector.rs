//! Resolves a node argument, which is an ID, ID prefix, name or address.

use anyhow::bail;
use shardloom_api::nodes::{NODES, Node};

use crate::client::Client;

/// Number of digits in a full node ID.
const ID_DIGITS: usize = 16;

/// The shortest ID prefix that selects a node to take out of service. A shorter one is more likely the name
/// of a node that is already gone.
const SAFE_PREFIX_DIGITS: usize = 4;

/// Returns the ID of the node that `text` refers to. Fails unless exactly one node matches.
pub(crate) fn resolve(client: &Client, text: &str) -> anyhow::Result<String> {
    resolve_with(client, text, 1)
}

/// Like [`resolve`], for commands that take a node out of service.
pub(crate) fn resolve_strictly(client: &Client, text: &str) -> anyhow::Result<String> {
    resolve_with(client, text, SAFE_PREFIX_DIGITS)
}

fn resolve_with(client: &Client, text: &str, prefix_min: usize) -> anyhow::Result<String> {
    if text.len() == ID_DIGITS && text.chars().all(|digit| digit.is_ascii_hexdigit()) {
        return Ok(text.to_ascii_lowercase());
    }
    resolve_among(&client.read(&NODES)?.value, text, prefix_min)
}

fn resolve_among(nodes: &[Node], text: &str, prefix_min: usize) -> anyhow::Result<String> {
    let has_id_prefix = |node: &Node| node.id.starts_with(&text.to_ascii_lowercase());
    let is_match = |node: &&Node| {
        let host = |address: &str| address.rsplit_once(':').is_some_and(|(host, _)| host == text);
        let addresses = [&node.http, &node.peer];
        !text.is_empty()
            && (node.name.eq_ignore_ascii_case(text)
                || text.len() >= prefix_min && has_id_prefix(node)
                || addresses.into_iter().any(|address| address == text || host(address)))
    };
    let matches: Vec<&Node> = nodes.iter().filter(is_match).collect();
    match matches.as_slice() {
        [node] => Ok(node.id.clone()),
        [] if !text.is_empty() && nodes.iter().any(has_id_prefix) => bail!(
            "no node is named {text:?}, and this command needs at least {prefix_min} digits of an ID; run \
             `shardloom nodes` to list nodes"
        ),
        [] => bail!(
            "no node matches {text:?} by name, address or ID prefix; run `shardloom nodes` to list nodes"
        ),
        several => {
            let descriptions = |node: &&Node| format!("{} ({} at {})", node.id, node.name, node.http);
            let descriptions: Vec<String> = several.iter().map(descriptions).collect();
            bail!(
                "{text:?} matches several nodes: {}; use a full ID or a unique ID prefix",
                descriptions.join(", ")
            )
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(id: &str, name: &str, host: &str) -> Node {
        let address = |port: u16| format!("{host}:{port}");
        Node { id: id.into(), name: name.into(), http: address(7080), peer: address(7081), ..Node::default() }
    }

    #[test]
    fn resolves_any_unique_match() {
        let nodes = [
            node("3f09b1c2d4e5f607", "web-1", "10.0.0.1"),
            node("3fa0000000000000", "web-2", "10.0.0.2"),
            node("ad00000000000000", "3f0", "10.0.0.2"),
        ];
        let lookup = |text: &str| resolve_among(&nodes, text, 1).map_err(|error| error.to_string());
        for text in ["3f09", "3F09", "web-1", "WEB-1", "10.0.0.1", "10.0.0.1:7080", "10.0.0.1:7081"] {
            assert_eq!(lookup(text).as_deref(), Ok("3f09b1c2d4e5f607"), "{text}");
        }
        for several in ["3f", "10.0.0.2", "3f0"] {
            assert!(lookup(several).unwrap_err().contains("matches several nodes"), "{several}");
        }
        for selector in ["", "web", "10.0.0.1:1", "b"] {
            assert!(lookup(selector).unwrap_err().contains("shardloom nodes"), "{selector}");
        }
    }

    #[test]
    fn short_prefix_selects_nothing_to_remove() {
        let nodes = [node("3f09b1c2d4e5f607", "1", "10.0.0.1"), node("1a00000000000000", "2", "10.0.0.2")];
        let lookup = |text| resolve_among(&nodes, text, SAFE_PREFIX_DIGITS).ok();
        assert_eq!(["3", "3f0"].map(lookup), [None, None]);
        assert!(["1", "3f09"].map(lookup).iter().all(|id| id.as_ref() == Some(&nodes[0].id)));
    }
}
