//! Limits and robustness. `sdk/javascript/test/intl` compares the results with Node.js.

use super::*;

fn formatter(service: Service, locale: &str, options: &[(&str, &str)]) -> Formatter {
    let options = options.iter().map(|(name, value)| pair(name, value)).collect();
    Formatter { service, locales: vec![locale.to_owned()], options }
}

fn text(formatter: &Formatter, values: &[&str]) -> Result<String, Error> {
    let values = values.iter().map(|value| value.to_string()).collect::<Vec<_>>();
    Ok(formatter.format(&values)?.into_iter().map(|(_, text)| text).collect())
}

#[test]
fn every_locale_has_its_data() {
    let dates = [("dateStyle", "full"), ("timeStyle", "full"), ("timeZone", "Asia/Tokyo")];
    let money = [("style", "currency"), ("currency", "EUR"), ("notation", "compact")];
    for tag in patterns::tags() {
        let date = text(&formatter(Service::DateTimeFormat, tag, &dates), &["1700000000000"]);
        // ICU4X falls back to CLDR's root locale, in which November is M11.
        assert!(date.as_ref().is_ok_and(|date| !date.contains("M11")), "{tag}: {date:?}");
        text(&formatter(Service::NumberFormat, tag, &money), &["-1234567"]).unwrap();
    }
}

#[test]
fn rejects_oversized_requests() {
    let is_rejected =
        |formatter: &Formatter, values: &[&str]| matches!(text(formatter, values), Err(Error::Range(_)));
    let collator = formatter(Service::Collator, "en", &[]);
    assert!(text(&collator, &[&"a".repeat(VALUE_BYTES_MAX)]).is_ok());
    assert!(is_rejected(&collator, &[&"a".repeat(VALUE_BYTES_MAX + 1)]));
    assert!(is_rejected(&collator, &[&"\u{f71}".repeat(1000)]));
    assert!(is_rejected(&formatter(Service::ListFormat, "en", &[]), &vec![""; VALUES_MAX + 1]));
    assert!(is_rejected(&formatter(Service::Collator, &"en-x-a".repeat(100), &[]), &["a"]));
    assert!(is_rejected(&formatter(Service::Collator, "en", &[("other", &"a".repeat(200))]), &["a"]));
    assert!(is_rejected(&formatter(Service::NumberFormat, "en", &[]), &["1e32767"]));
    assert!(supported_locales(&vec!["en".to_owned(); 101]).is_err());
}

#[test]
fn extreme_values_do_not_panic() {
    let digits = "9".repeat(9990);
    let (large, small) = (format!("{digits}e10000"), format!("-0.{digits}e-10000"));
    let values = [
        "",
        "-",
        ".",
        "e",
        "1e",
        "--1",
        "1.2.3",
        "é",
        "-0",
        "NaN",
        "-Infinity",
        "1e255",
        "8640000000000000",
        "-8640000000000000",
        "-9223372036854775808",
        &large,
        &small,
    ];
    let options: [&[(&str, &str)]; 7] = [
        &[],
        &[("notation", "compact"), ("style", "unit"), ("unit", "meter"), ("timeZone", "Pacific/Apia")],
        &[("notation", "engineering"), ("style", "percent"), ("timeStyle", "full"), ("timeZone", "-18:00")],
        &[
            ("notation", "scientific"),
            ("style", "currency"),
            ("currency", "eur"),
            ("currencyDisplay", "name"),
        ],
        &[("roundingIncrement", "5000"), ("roundingMode", "expand"), ("era", "long"), ("numeric", "auto")],
        &[("numberingSystem", "a/é"), ("collation", "é")],
        &[("numberingSystem", ""), ("collation", ""), ("timeZone", "+")],
    ];
    let services = [
        Service::Collator,
        Service::DateTimeFormat,
        Service::ListFormat,
        Service::NumberFormat,
        Service::PluralRules,
        Service::RelativeTimeFormat,
    ];
    let mut successes = 0;
    for (service, locale) in
        services.into_iter().flat_map(|service| ["fr", "fa", "th"].map(|tag| (service, tag)))
    {
        for formatter in options.map(|options| formatter(service, locale, options)) {
            for value in values {
                let values: &[&str] =
                    if service == Service::RelativeTimeFormat { &[value, "day"] } else { &[value] };
                successes += usize::from(text(&formatter, values).is_ok());
            }
        }
    }
    assert!(successes > 500, "{successes}");
}
