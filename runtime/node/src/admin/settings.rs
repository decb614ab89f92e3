//! `/v1/admin/settings`: cluster-wide settings.

use std::collections::BTreeMap;
use std::sync::Arc;

use shardloom::problem::{Code, Problem};
use shardloom_api::settings::{self as api, Value};
use shardloom_control::operations::SetSettings;
use shardloom_control::{ControlCommand, Setting, SettingError, Settings};

use crate::ingress::admin_request::AdminRequest;
use crate::server::NodeServer;

/// `GET /v1/admin/settings`
pub async fn show(server: Arc<NodeServer>, _: AdminRequest) -> Result<Vec<api::Setting>, Problem> {
    Ok(list(&server.cluster.view().settings))
}

/// `PUT /v1/admin/settings`
pub async fn set(
    server: Arc<NodeServer>,
    request: AdminRequest<(), BTreeMap<String, Value>>,
) -> Result<Vec<api::Setting>, Problem> {
    let values: Result<Vec<(Setting, u64)>, SettingError> =
        request.body.into_iter().map(|(name, value)| parse_setting(&name, value)).collect();
    let values = values.map_err(|error| Problem::new(Code::BadRequest, error.to_string()))?;
    if values.is_empty() {
        return Err(Problem::new(Code::BadRequest, "specify at least one setting"));
    }
    server
        .cluster
        .write_and_await_all_nodes(
            &request.authorization,
            ControlCommand::SetSettings(SetSettings { values }),
        )
        .await?;
    Ok(list(&server.cluster.view().settings))
}

fn parse_setting(name: &str, value: Value) -> Result<(Setting, u64), SettingError> {
    let setting = Setting::from_name(name)?;
    let value = match value {
        Value::Number(value) => setting.check(value).map(|()| value)?,
        Value::Text(text) => setting.parse(&text)?,
    };
    Ok((setting, value))
}

fn list(settings: &Settings) -> Vec<api::Setting> {
    let row = |setting: Setting| {
        let value = settings.value(setting);
        api::Setting {
            name: setting.name().to_owned(),
            value,
            text: setting.format_value(value),
            default: setting.default_value(),
            default_text: setting.format_value(setting.default_value()),
            unit: setting.unit().name().to_owned(),
            least: setting.min_value(),
            most: setting.max_value(),
            about: setting.description().to_owned(),
        }
    };
    Setting::ALL.into_iter().map(row).collect()
}
