//! Tests of the QUIC settings on a simulated link.

use std::net::SocketAddr;

use quinn_proto::{Connection, DatagramEvent, Dir, Endpoint, Event, StreamEvent};
use rustls::RootCertStore;
use rustls::pki_types::PrivatePkcs8KeyDer;

use super::*;

/// A client and a server on a link without delay, with a simulated clock.
struct Link {
    now: Instant,
    sides: [(Endpoint, Option<Connection>); 2],
}

impl Link {
    fn connect() -> Link {
        let transport = Arc::new(transport_config(&PeerOptions::default()));
        let identity = rcgen::generate_simple_self_signed(["node".to_owned()]).unwrap();
        let key = PrivatePkcs8KeyDer::from(identity.signing_key.serialize_der());
        let mut server =
            ServerConfig::with_single_cert(vec![identity.cert.der().clone()], key.into()).unwrap();
        server.transport_config(Arc::clone(&transport));
        let mut roots = RootCertStore::empty();
        roots.add(identity.cert.der().clone()).unwrap();
        let mut client = ClientConfig::with_root_certificates(Arc::new(roots)).unwrap();
        client.transport_config(transport);

        let endpoint = |server| Endpoint::new(Arc::new(endpoint_config([0; 32])), server, false, None);
        let now = Instant::now();
        let mut dialler = endpoint(None);
        let (_, connection) = dialler.connect(now, client, address(1), "node").unwrap();
        Link { now, sides: [(dialler, Some(connection)), (endpoint(Some(Arc::new(server))), None)] }
    }

    /// Delivers what both sides send in the next millisecond.
    fn step(&mut self) {
        self.now += Duration::from_millis(1);
        for from in [0, 1] {
            let mut datagram = Vec::new();
            while let Some(sender) = &mut self.sides[from].1 {
                sender.handle_timeout(self.now);
                datagram.clear();
                let Some(_) = sender.poll_transmit(self.now, 1, &mut datagram) else { break };
                let (endpoint, receiver) = &mut self.sides[1 - from];
                match endpoint.handle(
                    self.now,
                    address(from),
                    None,
                    None,
                    datagram[..].into(),
                    &mut Vec::new(),
                ) {
                    Some(DatagramEvent::ConnectionEvent(_, event)) => {
                        receiver.as_mut().unwrap().handle_event(event)
                    }
                    Some(DatagramEvent::NewConnection(incoming)) => {
                        *receiver =
                            Some(endpoint.accept(incoming, self.now, &mut Vec::new(), None).unwrap().1);
                    }
                    _ => {}
                }
            }
        }
    }

    fn client(&mut self) -> &mut Connection {
        self.sides[0].1.as_mut().unwrap()
    }
}

fn address(side: usize) -> SocketAddr {
    ([127, 0, 0, 1], 1 + side as u16).into()
}

#[test]
fn packet_without_reply_is_acknowledged_soon() {
    let mut link = Link::connect();
    (0..200).for_each(|_| link.step());
    let stream = link.client().streams().open(Dir::Bi).unwrap();
    link.client().send_stream(stream).write(b"entry").unwrap();
    link.client().send_stream(stream).finish().unwrap();
    (0..4).for_each(|_| link.step());
    let mut events = std::iter::from_fn(|| link.client().poll());
    assert!(events.any(|event| matches!(event, Event::Stream(StreamEvent::Finished { .. }))));
}
