//! Sends a deploy as one request: a release for an application, and otherwise a version of one workload.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Context;
use serde_json::Value;
use shardloom_api::applications::{self, DeployedRelease, ReleaseManifest};
use shardloom_api::manifest::Manifest;
use shardloom_api::text::escape_multiline;
use shardloom_api::workloads::{self, Deploy as Deployed, DeployQuery};
use shardloom_sharding::canary::CanaryShare;

use super::application::BuiltWorkload;
use super::differences;
use super::releases::find_application;
use super::source_commit::source_commit;
use crate::client::{ApiResponse, Client, ClientError, LONG_TIMEOUT};
use crate::{hints, output, progress};

/// A deploy whose components are uploaded.
pub(super) struct Submission<'a> {
    /// The only workload, or the gateway of an application.
    main: &'a BuiltWorkload,
    body: SubmissionBody,
}

enum SubmissionBody {
    Workload(Box<Manifest>),
    Release(ReleaseManifest),
}

/// The result of a deploy.
pub(super) struct DeployReport {
    /// The result for each workload, with the gateway last.
    workloads: Vec<Deployed>,
    /// The outcome of a release.
    summary: Option<String>,
    /// The lines with a gateway's URLs.
    urls: String,
    /// The main workload's result. A gateway's also describes its application.
    pub(super) json: Value,
}

impl<'a> Submission<'a> {
    /// Uploads all components. `base` has the fields that the options do not cover, and `source` is the path
    /// that the user has named.
    pub(super) fn upload(
        client: &Client,
        workloads: &'a [BuiltWorkload],
        mut base: Manifest,
        source: &Path,
    ) -> anyhow::Result<Submission<'a>> {
        let (main, listed) = workloads.split_last().context("there is no workload")?;
        let is_release = !listed.is_empty()
            || (main.spec()?.is_gateway() && find_application(client, &main.name)?.is_some());
        if !is_release {
            return Ok(Submission {
                main,
                body: SubmissionBody::Workload(Box::new(main.upload(client, base)?)),
            });
        }
        let canary = base.canary.take();
        let mut manifests = BTreeMap::new();
        for workload in workloads {
            manifests.insert(workload.name.clone(), workload.upload(client, base.clone())?);
        }
        let matches_source = workloads.iter().all(|workload| workload.matches_source);
        let commit = matches_source.then(|| source_commit(source)).flatten();
        let release = ReleaseManifest { workloads: manifests, canary, commit };
        Ok(Submission { main, body: SubmissionBody::Release(release) })
    }

    pub(super) fn send(&self, client: &Client, force: bool) -> Result<DeployReport, ClientError> {
        let (name, query) = (&self.main.name, DeployQuery { force });
        let wait = progress::spinner(format!("compiling and validating {name} on every node"));
        let result = match &self.body {
            SubmissionBody::Workload(manifest) => client
                .request(&workloads::DEPLOY, name, &query, &**manifest, LONG_TIMEOUT)
                .map(DeployReport::for_workload),
            SubmissionBody::Release(release) => client
                .request(&applications::DEPLOY, name, &query, release, LONG_TIMEOUT)
                .map(|response| DeployReport::for_release(response, release.canary)),
        };
        wait.finish_and_clear();
        let mut report = DeployReport { urls: self.main.format_urls(client), ..result? };
        let urls = self.main.urls(client);
        if let Some(fields) = report.json.as_object_mut().filter(|_| !urls.is_empty()) {
            fields.insert("urls".to_owned(), urls.into());
            fields.entry("workloads").or_insert(Value::Array(Vec::new()));
        }
        Ok(report)
    }
}

impl DeployReport {
    fn for_workload(ApiResponse { json, value }: ApiResponse<Deployed>) -> DeployReport {
        DeployReport { workloads: vec![value], summary: None, urls: String::new(), json }
    }

    fn for_release(response: ApiResponse<DeployedRelease>, canary: Option<CanaryShare>) -> DeployReport {
        let DeployedRelease { name, release, unchanged, workloads, .. } = response.value;
        let mut listed = response.json["workloads"].as_array().cloned().unwrap_or_default();
        let mut json = listed.pop().unwrap_or_default();
        if let Some(fields) = json.as_object_mut() {
            fields.insert("release".to_owned(), release.into());
            fields.insert("workloads".to_owned(), listed.into());
        }
        let summary = match canary {
            _ if unchanged => format!("{name} release {release} is already deployed; nothing was changed"),
            None => format!("{name} release {release} is deployed"),
            Some(share) => format!(
                "{name} release {release} is a canary on {share} of the shards; run `shardloom promote \
                 {name}` to deploy it to all shards and switch the gateway, or `shardloom rollback {name}` \
                 to cancel it"
            ),
        };
        DeployReport { workloads, summary: Some(summary), urls: String::new(), json }
    }

    /// Prints the results of the selected workloads, and then that of the whole deploy.
    pub(super) fn print(&self, is_selected: impl Fn(&str) -> bool) {
        let gateway = self.workloads.last().map(|workload| &workload.name);
        let print = |text: String| output::print_stdout(escape_multiline(&hints::retarget(&text)));
        for workload in self.workloads.iter().filter(|workload| is_selected(&workload.name)) {
            print(match self.summary {
                Some(_)
                    if workload.canary.is_some()
                        && !workload.unchanged
                        && Some(&workload.name) == gateway =>
                {
                    format!("{} version {} takes effect at the promotion", workload.name, workload.version)
                }
                Some(_) => format_result(workload),
                None => format_result(workload) + &format_advice(workload) + &self.urls,
            });
            differences::print(workload, self.summary.is_some());
        }
        if let Some(summary) = &self.summary {
            print(format!("{summary}{}", self.urls));
        }
    }
}

fn format_result(deployment: &Deployed) -> String {
    let Deployed { name, version, canary, confirmed_by, .. } = deployment;
    let state = match canary {
        _ if deployment.unchanged => "already deployed".to_owned(),
        None => "deployed".to_owned(),
        Some(share) => format!("a canary on {share} of the shards"),
    };
    format!("{name} version {version} is {state}, confirmed by {} node(s)", confirmed_by.len())
}

/// Formats the end of the result line for a workload that is deployed on its own.
fn format_advice(Deployed { name, canary, unchanged, .. }: &Deployed) -> String {
    match canary {
        _ if *unchanged => "; nothing was changed".to_owned(),
        None => String::new(),
        Some(_) => format!(
            "; monitor it with `shardloom workloads {name}`, then run `shardloom promote {name}` to deploy it \
             to all shards or `shardloom rollback {name}` to cancel it"
        ),
    }
}
