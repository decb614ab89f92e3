//! Tests of key files in the forms in which people save them.

use super::*;

const KEYS: [&str; 3] = ["acme:1", "b,;\"2", "zoë 3"];

fn keys(bytes: impl Into<Vec<u8>>, column: Option<&str>) -> Result<Vec<String>, String> {
    let format = KeyFormat { column: column.map(|column| column.parse().unwrap()), has_header: None };
    parse(&bytes.into(), false, &format).map(|list| list.keys).map_err(|error| format!("{error:#}"))
}

/// Returns the text with every combination of line ending and encoding.
fn saved_forms(text: &str) -> Vec<Vec<u8>> {
    let mut forms = Vec::new();
    for ending in ["\n", "\r\n", "\r", "\n\n"] {
        let text = text.replace('\n', ending);
        let marked_text = format!("\u{feff}{text}");
        forms.push(marked_text.encode_utf16().flat_map(u16::to_le_bytes).collect());
        forms.push(marked_text.encode_utf16().flat_map(u16::to_be_bytes).collect());
        forms.extend([text.into_bytes(), marked_text.into_bytes()]);
    }
    forms
}

#[test]
fn reads_lines_in_any_form() {
    for text in ["acme:1\nb,;\"2\nzoë 3", "\nKey\n zoë 3\t\nacme:1\n \nb,;\"2\nacme:1\n"] {
        for bytes in saved_forms(text) {
            assert_eq!(keys(bytes.clone(), None).unwrap(), KEYS, "{bytes:?}");
        }
    }
}

#[test]
fn reads_column_in_any_form() {
    for delimiter in [",", ";", "\t", "|"] {
        for start in ["", "~~\n", "sep=~\n"] {
            let rows = "Total~Customer~Note\n7~acme:1~x\n\"1,5\"~\"b,;\"\"2\"~\"two\nlines\"\n~~\n9~ zoë 3 ~\n4~~y\n";
            for bytes in saved_forms(&format!("{start}{rows}").replace('~', delimiter)) {
                for column in ["customer", "2"] {
                    assert_eq!(
                        keys(bytes.clone(), Some(column)).unwrap(),
                        KEYS,
                        "{start:?} {delimiter:?} {column}"
                    );
                }
            }
        }
    }
}

#[test]
fn keeps_first_row_and_commas_of_keys() {
    assert_eq!(keys("sep=;\na1;1,5\nb2;2,5\n", Some("1")).unwrap(), ["a1", "b2"]);
    assert_eq!(keys("52.5,13.4\n48.1,11.6\n", None).unwrap(), ["48.1,11.6", "52.5,13.4"]);
    assert_eq!(
        keys("place\n\"52.5,13.4\"\n\"48.1,11.6\"\n", Some("place")).unwrap(),
        ["48.1,11.6", "52.5,13.4"]
    );
    assert_eq!(keys("\"a\"\n\"b,c\"\n", None).unwrap(), ["a", "b,c"]);
}

#[test]
fn skips_header_above_numbers() {
    assert_eq!(keys("customer_id\n17\n4\n", None).unwrap(), ["17", "4"]);
    assert_eq!(keys("ann\nbob\n4\n", None).unwrap(), ["4", "ann", "bob"]);
    assert_eq!(keys("ann\n", None).unwrap(), ["ann"]);
}

#[test]
fn errors_name_the_cause() {
    let cases: [(&[u8], Option<&str>, &str); 14] = [
        (b"[\n\"a:1\",\n\"b:2\"\n]\n", None, "this is a JSON array"),
        (b"\n \n", None, "found no keys"),
        (b"a\nzo\xeb\n", None, "line 2 is not valid UTF-8"),
        (b"PK\x03\x04", None, "export the keys as CSV"),
        (b"a,b\n1,2\n", Some("c"), r#"no column is named "c"; the columns in line 1 are 1 "a", 2 "b""#),
        (b"a,b\n1,2\n", Some("3"), "there is no column 3"),
        (b"a,a\n1,2\n", Some("a"), "2 columns are named"),
        (b"a,b\n1,2\n3,\"4\n5,6\n", Some("a"), "line 3: a quote is not closed"),
        (b"a,b\n\"1\n2\",3\n", Some("a"), "line 2: the key contains a line break"),
        (b"a\0\n\0", None, "line 1 contains a NUL"),
        (b"a1;1,5\nb2;2,5\n", Some("1"), "the delimiter may be ',' or ';'"),
        (b"Report\na,b\n1,2\n", Some("a"), "line 2 has 2 cells, but line 1 has 1"),
        (b"Report,\na,b\n1,2\n", Some("a"), r#"the columns in line 1 are 1 "Report""#),
        (b"Report,\na,b\n1,2\n", Some("1"), "may be a title"),
    ];
    for (bytes, column, expected) in cases {
        let error = keys(bytes, column).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn notes_columns_that_are_read_as_lines() {
    let notes = |text: &str| parse(text.as_bytes(), false, &KeyFormat::default()).unwrap().notes;
    assert!(notes("a,1\nb,2\n")[0].contains("pass --column"));
    assert!(notes("a,1\nb\n").is_empty());
}

#[test]
fn reads_rows_after_the_sample() {
    let rows = String::from_iter((0..300).map(|number| format!("{number},x\n")));
    assert_eq!(keys(format!("id,note\n{rows}id,note\n300,x\n"), Some("1")).unwrap().len(), 301);
    assert!(keys(format!("{rows}1,x,y\n"), Some("1")).unwrap_err().starts_with("line 301 has 3 cells"));
}
