// Package sqlite tests the database/sql driver on the test host.
package sqlite

import (
	"database/sql"
	"embed"
	"errors"
	"math"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"shardloom/shard"
	"shardloom/sqlite"
	"shardloom/world"
)

//go:embed migrations
var migrations embed.FS

var db = sqlite.Open(migrations)

const insertItem = "INSERT INTO items(name) VALUES (?)"

// must panics on an error, which rolls the call back and fails the test.
func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func call(key string, work func() error) error {
	_, err := world.Call(func(*shard.Request) (shard.Reply, error) { return shard.Reply{}, work() }, key, "", "")
	return err
}

// inCall runs a test as one call to the object "ada", on an empty database.
func inCall(test func()) {
	world.Reset()
	check(call("ada", func() error { test(); return nil }))
}

func expectNames(t *testing.T, key, expected string) {
	t.Helper()
	var names sql.NullString
	check(call(key, func() error { return db.QueryRow("SELECT group_concat(name ORDER BY name) FROM items").Scan(&names) }))
	if names.String != expected {
		t.Errorf("%s has %q instead of %q", key, names.String, expected)
	}
}

func expectError(t *testing.T, err error, part string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), part) {
		t.Errorf("got %v instead of an error with %q", err, part)
	}
}

func errorOf[T any](_ T, err error) error { return err }

func TestValuesRoundTrip(t *testing.T) {
	inCall(func() {
		for _, test := range []struct{ bound, read any }{
			{nil, nil}, {[]byte(nil), nil}, {math.MinInt64, int64(math.MinInt64)}, {true, int64(1)}, {1.0, 1.0},
			{"a\x00ü😀", "a\x00ü😀"}, {"", ""}, {[]byte{}, []byte{}}, {[]byte{0, 255}, []byte{0, 255}},
		} {
			var read any
			check(db.QueryRow("SELECT ?", test.bound).Scan(&read))
			if !reflect.DeepEqual(read, test.read) {
				t.Errorf("%#v is read as %#v", test.bound, read)
			}
		}
	})
}

func TestNamedArgumentsAndResults(t *testing.T) {
	inCall(func() {
		result := must(db.Exec("INSERT INTO lists VALUES (:first), (@second)", sql.Named("second", -9), sql.Named("first", 7)))
		if changes, id := must(result.RowsAffected()), must(result.LastInsertId()); changes != 2 || id != -9 {
			t.Errorf("%d rows, id %d", changes, id)
		}
	})
}

func TestErrors(t *testing.T) {
	inCall(func() {
		expectError(t, errorOf(db.Exec("SELECT :a, ?", sql.Named("a", 1), 2)), "cannot mix named and positional")
		expectError(t, errorOf(db.Exec("SELECT ?, ?", 1, "\xff")), "argument 2: the string is not UTF-8")
		expectError(t, errorOf(db.Exec("SELECT '\xff'")), "the statement is not UTF-8")
		expectError(t, errorOf(db.Exec("SELECT ?", time.Date(10000, 1, 1, 0, 0, 0, 0, time.UTC))), "the year 10000")
		expectError(t, must(sql.Open(sqlite.DriverName, "app.db")).Ping(), "pass an empty data source name")
		must(db.Exec(insertItem, "pen"))
		var failure *sqlite.Error
		if _, err := db.Exec(insertItem, "pen"); !errors.As(err, &failure) || failure.Code != sqlite.ConstraintUnique {
			t.Errorf("a duplicate gives %v", err)
		}
	})
}

func TestTimesAreStoredInUTCAndSortAsText(t *testing.T) {
	inCall(func() {
		created := time.Date(2030, 1, 2, 3, 4, 5, 6, time.FixedZone("", 3600))
		must(db.Exec("INSERT INTO items(created) VALUES (?), (?), ('2030-01-01T01:00:00+01:00')", created, created.Add(-6)))
		var first time.Time
		var last sqlite.Time
		var text string
		check(db.QueryRow("SELECT created FROM items ORDER BY created").Scan(&first))
		check(db.QueryRow("SELECT max(created), datetime(max(created)) FROM items").Scan(&last, &text))
		if first != time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC) || !last.Equal(created) || text != "2030-01-02 02:04:05" {
			t.Errorf("first %v, last %v, as text %q", first, last, text)
		}
	})
}

func TestColumnTypes(t *testing.T) {
	inCall(func() {
		rows := must(db.Query("SELECT *, 1 AS one FROM items"))
		defer rows.Close()
		var columns []string
		for _, column := range must(rows.ColumnTypes()) {
			columns = append(columns, column.Name()+" "+column.DatabaseTypeName()+" "+column.ScanType().Name())
		}
		if !slices.Equal(columns, []string{"name VARCHAR NullString", "list INTEGER NullInt64", "created DATETIME NullTime", "one  "}) {
			t.Errorf("the columns are %q", columns)
		}
	})
}

func TestPreparedStatementRunsOnTheObjectOfEachCall(t *testing.T) {
	world.Reset()
	insert := must(db.Prepare(insertItem))
	defer insert.Close()
	check(call("ada", func() error { return errorOf(insert.Exec("pen")) }))
	check(call("bob", func() error { return errorOf(insert.Exec("ink")) }))
	expectError(t, call("bob", func() error { must(insert.Exec("lost")); return errors.New("as asked") }), "as asked")
	expectNames(t, "ada", "pen")
	expectNames(t, "bob", "ink")
}

func TestHTTPStatusDecidesTheCommit(t *testing.T) {
	world.Reset()
	for _, status := range []int{http.StatusConflict, http.StatusInternalServerError} {
		world.Request(http.HandlerFunc(func(response http.ResponseWriter, _ *http.Request) {
			must(db.Exec(insertItem, http.StatusText(status)))
			response.WriteHeader(status)
		}), "POST", "/ada", "")
	}
	expectNames(t, "ada", "Conflict")
}

func TestMigrationsAreOrderedByNumberAndNotReverted(t *testing.T) {
	inCall(func() {
		var names string
		check(db.QueryRow("SELECT group_concat(name ORDER BY number) FROM _shardloom_migrations").Scan(&names))
		if names != "migrations/2_items.sql,migrations/10_created.up.sql" {
			t.Errorf("applied %s", names)
		}
		must(db.Exec("SELECT created FROM items, lists"))
	})
}

func TestInvalidMigrations(t *testing.T) {
	inCall(func() { must(db.Exec(insertItem, "pen")) })
	for part, files := range map[string]fstest.MapFS{
		"no .sql file":         {"schema.txt": {}},
		`"1.sql" is not UTF-8`: {"1.sql": {Data: []byte("\xff\xfe")}},
		"1_edited.sql":         {"1_edited.sql": {Data: []byte("CREATE TABLE other(a)")}},
	} {
		expectError(t, call("ada", func() error { return errorOf(sqlite.Open(files).Exec("SELECT 1")) }), part)
	}
	expectNames(t, "ada", "pen")
}
