//! A standard gRPC client calls a component with a standard gRPC server, through any node.

use anyhow::{Context, Result, ensure};
use futures::stream::{self, Stream, TryStreamExt};
use prost::Message;
use shardloom_harness::ClusterOptions;
use shardloom_harness::cluster::{Cluster, with_cluster};
use tokio::runtime::Runtime;
use tokio::sync::mpsc;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, IntoStreamingRequest, Request, Response, Status, Streaming};
use tonic_prost::ProstCodec;

/// The message defined in `guests/web-grpc/tally.proto`.
#[derive(Clone, PartialEq, Message)]
struct Amount {
    #[prost(sint64, tag = "1")]
    value: i64,
}

fn amount(value: i64) -> Amount {
    Amount { value }
}

/// A client of the `Tally` service for one account.
struct TallyClient {
    grpc: Grpc<Channel>,
    account: &'static str,
}

impl TallyClient {
    /// Connects to `node` for the service at `host`.
    async fn connect(
        cluster: &Cluster,
        node: usize,
        host: &str,
        account: &'static str,
    ) -> Result<TallyClient> {
        let endpoint =
            Endpoint::from_shared(cluster.url(node, ""))?.origin(format!("http://{host}").parse()?);
        Ok(TallyClient { grpc: Grpc::new(endpoint.connect().await?), account })
    }

    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        request.metadata_mut().insert("x-account", self.account.parse().expect("the value is ASCII"));
        request
    }

    async fn ready(&mut self) -> Result<(), Status> {
        self.grpc.ready().await.map_err(|error| Status::unknown(error.to_string()))
    }

    async fn add(&mut self, value: i64) -> Result<i64, Status> {
        self.ready().await?;
        let (request, path) = (self.request(amount(value)), PathAndQuery::from_static("/tally.Tally/Add"));
        let total: Response<Amount> = self.grpc.unary(request, path, ProstCodec::default()).await?;
        Ok(total.into_inner().value)
    }

    async fn add_all(&mut self, values: &[i64]) -> Result<i64, Status> {
        self.ready().await?;
        let amounts: Vec<Amount> = values.iter().copied().map(amount).collect();
        let (request, path) =
            (self.request(stream::iter(amounts)), PathAndQuery::from_static("/tally.Tally/AddAll"));
        let total: Response<Amount> =
            self.grpc.client_streaming(request, path, ProstCodec::default()).await?;
        Ok(total.into_inner().value)
    }

    async fn count_down(&mut self, from: i64) -> Result<Vec<i64>, Status> {
        self.ready().await?;
        let (request, path) =
            (self.request(amount(from)), PathAndQuery::from_static("/tally.Tally/CountDown"));
        let amounts: Response<Streaming<Amount>> =
            self.grpc.server_streaming(request, path, ProstCodec::default()).await?;
        amounts.into_inner().map_ok(|amount| amount.value).try_collect().await
    }

    async fn sums(
        &mut self,
        amounts: impl Stream<Item = Amount> + Send + 'static,
    ) -> Result<Streaming<Amount>, Status> {
        self.ready().await?;
        let request = self.request(amounts).into_streaming_request();
        let path = PathAndQuery::from_static("/tally.Tally/Sums");
        let sums = self.grpc.streaming(request, path, ProstCodec::default()).await?;
        Ok(sums.into_inner())
    }
}

#[test]
fn grpc_works_through_any_node() {
    let key = ["--key-from", "header:x-account"];
    with_cluster(ClusterOptions::new(3), |cluster| {
        cluster.deploy("web-grpc", "tally", &[&key[..], &["--host", "tally.example"]].concat())?;
        cluster.deploy("web-grpc", "live", &[&key[..], &["--host", "live.example", "--stream"]].concat())?;
        Runtime::new()?.block_on(async {
            for (round, host) in ["tally.example", "live.example"].into_iter().enumerate() {
                let mut total = 0;
                for node in 0..3 {
                    let mut client = TallyClient::connect(cluster, node, host, "ada").await?;
                    ensure!(client.add(2).await? == total + 2, "node {node}, {host}");
                    let rejection = client.add(-1).await.err().context("a negative amount was accepted")?;
                    ensure!(rejection.code() == Code::FailedPrecondition, "{rejection:?}");
                    ensure!(rejection.message() == "nothing is taken back", "{rejection:?}");
                    total = client.add_all(&[1, 2, 3]).await?;
                    ensure!(total == 8 * (node as i64 + 1), "{total} through node {node}, {host}, {round}");
                    ensure!(client.count_down(3).await? == [3, 2, 1], "node {node}, {host}");
                }
            }
            for node in 0..3 {
                check_bidirectional(&mut TallyClient::connect(cluster, node, "live.example", "bob").await?)
                    .await?;
            }
            Ok(())
        })
    });
}

/// Checks bidirectional streaming: each side waits for the other's message before it continues.
async fn check_bidirectional(client: &mut TallyClient) -> Result<()> {
    let (sender, requests) = mpsc::channel(1);
    let requests =
        stream::unfold(requests, |mut requests| async { requests.recv().await.map(|next| (next, requests)) });
    let mut sums = client.sums(requests).await?;
    for (value, sum) in [(1, 1), (2, 3), (3, 6)] {
        sender.send(amount(value)).await?;
        ensure!(sums.message().await? == Some(amount(sum)), "after {value}");
    }
    drop(sender);
    ensure!(sums.message().await?.is_none(), "the response stream did not end with the request stream");
    Ok(())
}
