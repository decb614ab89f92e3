//! Conversions of SQL parameters, columns and rows.

use std::collections::BTreeMap;
use std::fmt::Debug;

use serde::Deserialize;
use shardloom_guest::sql::{
    Database, FromSql, Json, Params, Result, ToSql, Value, named_params, params, params_from_iter,
};

use crate::sql::in_call;

const DB: Database = Database::new(&[]);

#[derive(Debug, PartialEq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Status {
    Open,
    Assigned(String),
}

#[derive(Debug, PartialEq, Deserialize)]
struct IssueId(u32);

#[derive(Debug, PartialEq, Deserialize)]
struct Issue {
    id: IssueId,
    done: bool,
    status: Status,
    owner: Option<String>,
    score: f64,
    tags: Vec<String>,
    digest: Vec<u8>,
}

fn assert_round_trip<T: ToSql + FromSql + PartialEq + Debug>(value: T, class: &str) -> Result<()> {
    let read = DB.query_row("SELECT ?1, typeof(?1)", [&value], |row| Ok((row.get(0)?, row.get(1)?)))?;
    assert_eq!(read, (value, class.to_owned()));
    Ok(())
}

fn assert_error<T: Debug>(result: Result<T>, expected: &str) {
    assert_eq!(result.expect_err(expected).to_string(), expected);
}

#[test]
fn values_round_trip() {
    in_call(|| {
        assert_round_trip(None::<i64>, "null")?;
        assert_round_trip(i64::MIN, "integer")?;
        assert_round_trip(Some(u64::MAX >> 1), "integer")?;
        assert_round_trip(true, "integer")?;
        assert_round_trip(0.1, "real")?;
        assert_round_trip("a\0ü😀".to_owned(), "text")?;
        assert_round_trip(String::new(), "text")?;
        assert_round_trip(Json(vec![1, 2]), "text")?;
        assert_round_trip(Vec::<u8>::new(), "blob")?;
        assert_round_trip([0_u8, 255], "blob")?;
        assert_round_trip(Value::Real(1.0), "real")
    });
}

#[test]
fn binds_every_form_of_parameters() {
    fn joined(params: impl Params) -> Result<String> {
        DB.query_row_as("SELECT :first || :second", params)
    }
    in_call(|| {
        assert_eq!(joined(["a", "b"])?, "ab");
        assert_eq!(joined(("a", 1))?, "a1");
        assert_eq!(joined(params![1.5, "b"])?, "1.5b");
        assert_eq!(joined(params_from_iter(1..=2))?, "12");
        assert_eq!(joined(named_params! { "second": 2, ":first": "a" })?, "a2");
        assert!(joined(["a"]).is_err());
        Ok(())
    });
}

#[test]
fn conversion_errors_name_the_column() {
    in_call(|| {
        let rows = DB.query("SELECT 300 AS size, NULL AS owner", ())?;
        assert_eq!(rows[0].get("SIZE"), Ok(300.0));
        assert_error(rows[0].get::<_, u8>(0), "column `size`: 300 does not fit in u8");
        assert_error(rows[0].get::<_, String>(0), "column `size`: expected String, found an INTEGER");
        assert_error(
            rows[0].get::<_, i64>(1),
            "column `owner`: expected i64, found NULL: read it as an Option",
        );
        assert_error(rows[0].get::<_, i64>(2), "the query has no column `2`; its columns are: size, owner");
        assert_error(
            rows[0].deserialize::<(i64, String)>(),
            "column `owner`: found NULL: read it as an Option",
        );
        assert_error(
            rows[0].deserialize::<i64>(),
            "the type takes 1 column(s), but the query has: size, owner",
        );
        assert_error(
            DB.query_row_as::<Issue>("SELECT 1 AS id", ()),
            "the query has no column `done`: select it, or name one with AS",
        );
        assert_error(
            DB.execute("SELECT ?", [u64::MAX]),
            "18446744073709551615 does not fit in SQLite's signed 64-bit INTEGER",
        );
        Ok(())
    });
}

#[test]
fn rows_deserialize_with_serde() {
    in_call(|| {
        let query = "SELECT 'extra', 1 AS done, 7 AS id, 'open' AS status, NULL AS owner, 2 AS score, \
                     json_array('bug') AS tags, x'00ff' AS digest";
        let (id, tags, digest) = (IssueId(7), vec!["bug".to_owned()], vec![0, 255]);
        let issue = Issue { id, done: true, status: Status::Open, owner: None, score: 2.0, tags, digest };
        assert_eq!(DB.query_as::<Issue>(query, ())?, [issue]);
        assert_eq!(DB.query_row_as("SELECT 1, 'a'", ()), Ok((1, "a".to_owned())));
        assert_eq!(DB.query_row_as("SELECT 1 AS a", ()), Ok(BTreeMap::from([("a".to_owned(), 1)])));
        assert_eq!(DB.query_row_as("SELECT NULL", ()), Ok(None::<IssueId>));
        assert_eq!(DB.query_row_as("SELECT x'0102'", ()), Ok(vec![1_u8, 2]));
        assert_eq!(DB.query_row_as("SELECT x'0102'", ()), Ok([1_u8, 2]));
        assert_eq!(DB.query_row_as(r#"SELECT '{"assigned":"ada"}'"#, ()), Ok(Status::Assigned("ada".into())));
        assert!(DB.query_row_as::<(Vec<i64>,)>("SELECT '[1] trailing'", ()).is_err());
        Ok(())
    });
}
