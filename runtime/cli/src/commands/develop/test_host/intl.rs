//! The `intl` command, which runs a function of `shardloom:shard/intl`.

use anyhow::bail;
use shardloom_intl::{Error, Formatter, Pair, Service};

use super::codec::{LineBuilder, LineReader};

/// Reads the name of a function and its arguments, in the order of the WIT interface, and runs it.
pub(super) fn execute_intl(args: &mut LineReader<'_>) -> anyhow::Result<LineBuilder> {
    let result = match &*args.next::<String>()? {
        "supported-locales" => shardloom_intl::supported_locales(&read_list(args)?),
        "resolved-options" => read_formatter(args)?.resolved_options().map(flatten),
        "format" => read_formatter(args)?.format(&read_list(args)?).map(flatten),
        other => bail!("unknown intl function {other:?}"),
    };
    Ok(match result {
        Ok(values) => values.into_iter().fold(LineBuilder::ok(), LineBuilder::text),
        Err(Error::Range(message)) => LineBuilder::new("range-error").text(message),
        Err(Error::Type(message)) => LineBuilder::new("type-error").text(message),
    })
}

fn flatten(pairs: Vec<Pair>) -> Vec<String> {
    pairs.into_iter().flat_map(<[String; 2]>::from).collect()
}

fn read_list(args: &mut LineReader<'_>) -> anyhow::Result<Vec<String>> {
    (0..args.next::<usize>()?).map(|_| args.next::<String>()).collect()
}

fn read_formatter(args: &mut LineReader<'_>) -> anyhow::Result<Formatter> {
    let service = match &*args.next::<String>()? {
        "collator" => Service::Collator,
        "date-time-format" => Service::DateTimeFormat,
        "list-format" => Service::ListFormat,
        "number-format" => Service::NumberFormat,
        "plural-rules" => Service::PluralRules,
        "relative-time-format" => Service::RelativeTimeFormat,
        other => bail!("unknown intl service {other:?}"),
    };
    let locales = read_list(args)?;
    let mut options = Vec::new();
    for _ in 0..args.next::<usize>()? {
        options.push((args.next::<String>()?, args.next::<String>()?));
    }
    Ok(Formatter { service, locales, options })
}
