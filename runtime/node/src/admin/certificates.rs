//! `/v1/certificates`: certificate authorities, node certificates and their rotation.

use std::sync::Arc;

use shardloom::problem::Problem;
use shardloom::view::View;
use shardloom_api::certificates::{
    Authority, AuthorityState, Certificates, NodeCertificate, Rotation, WaitedFor,
};
use shardloom_api::entry_time::Since;
use shardloom_cluster::certificates::{AuthorityReport, NodeCertificateReport, RotationReport};
use shardloom_sharding::ids::NodeId;

use crate::ingress::admin_request::AdminRequest;
use crate::server::NodeServer;

/// `GET /v1/certificates`
pub async fn show(server: Arc<NodeServer>, _: AdminRequest) -> Result<Certificates, Problem> {
    Ok(certificates(&server))
}

/// `POST /v1/admin/certificates/rotate`. Starts a rotation, which continues in the background.
pub async fn rotate(server: Arc<NodeServer>, request: AdminRequest) -> Result<Certificates, Problem> {
    let index = server.cluster.rotate_certificates(&request.authorization).await?;
    server.cluster.await_applied(index).await;
    Ok(certificates(&server))
}

fn certificates(server: &NodeServer) -> Certificates {
    let (report, view) = (server.cluster.certificates(), server.cluster.view());
    let authority = |authority: &AuthorityReport| Authority {
        number: authority.number,
        fingerprint: authority.fingerprint.map(|digest| digest.to_string()),
        state: if authority.is_current { AuthorityState::InForce } else { AuthorityState::Next },
    };
    let rotation = report.rotation.as_ref();
    let node = |node: &NodeCertificateReport| NodeCertificate {
        id: node.node.to_string(),
        state: view.members.get(&node.node).map(|member| member.state),
        authority: node.authority,
        fingerprint: node.fingerprint.map(|digest| digest.to_string()),
        confirmed: rotation.map(|rotation| !rotation.waits_for.contains(&node.node)),
    };
    Certificates {
        authorities: report.authorities.iter().map(authority).collect(),
        nodes: report.nodes.iter().map(node).collect(),
        rotation: rotation.map(|rotation| rotation_row(server, rotation, &view)),
    }
}

/// Converts a rotation to its API form, which `status` also uses.
pub fn rotation_row(server: &NodeServer, rotation: &RotationReport, view: &View) -> Rotation {
    let waited_for = |node: &NodeId| WaitedFor {
        id: node.to_string(),
        state: view.members.get(node).map(|member| member.state),
    };
    Rotation {
        since: Since::new(rotation.since, server.entry_time(rotation.since)),
        authority: rotation.authority,
        phase: rotation.phase.name().to_owned(),
        confirmed: rotation.confirmed.len(),
        waits_for: rotation.waits_for.iter().map(waited_for).collect(),
    }
}
