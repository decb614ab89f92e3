package sqlite

import (
	"database/sql"
	"database/sql/driver"
	"io"
	"reflect"
	"strings"

	"shardloom/internal/host"
)

// rows holds a whole result set, so other statements can run while it is read.
type rows struct {
	call    *call
	columns []string
	// The declared type of each column, in uppercase and without a size.
	types     []string
	remaining [][]any
	// The error after the last row.
	err error
}

var (
	_ driver.RowsColumnTypeDatabaseTypeName = (*rows)(nil)
	_ driver.RowsColumnTypeScanType         = (*rows)(nil)
)

// openRows registers a result set with the current call. The caller holds the mutex.
func openRows(result *host.ResultSet) *rows {
	opened := &rows{call: current, columns: result.Columns, remaining: result.Rows, err: io.EOF}
	for _, declared := range result.ColumnTypes {
		name, _, _ := strings.Cut(declared, "(")
		opened.types = append(opened.types, strings.ToUpper(strings.TrimSpace(name)))
	}
	if current.openRows == nil {
		current.openRows = map[*rows]struct{}{}
	}
	current.openRows[opened] = struct{}{}
	return opened
}

func (rows *rows) Columns() []string { return rows.columns }

func (rows *rows) Next(destination []driver.Value) error {
	mutex.Lock()
	defer mutex.Unlock()
	if len(rows.remaining) == 0 {
		return rows.err
	}
	for i, value := range rows.remaining[0] {
		destination[i] = value
		if text, isText := value.(string); isText && isTimeType(rows.types[i]) {
			if parsed, isTime := parseTime(text); isTime {
				destination[i] = parsed
			}
		}
	}
	rows.remaining = rows.remaining[1:]
	return nil
}

func (rows *rows) Close() error {
	mutex.Lock()
	defer mutex.Unlock()
	delete(rows.call.openRows, rows)
	rows.remaining = nil
	return nil
}

func (rows *rows) ColumnTypeDatabaseTypeName(index int) string { return rows.types[index] }

// ColumnTypeScanType follows SQLite's rules for type affinity. The host does not report whether a column allows NULL.
func (rows *rows) ColumnTypeScanType(index int) reflect.Type {
	name := rows.types[index]
	has := func(part string) bool { return strings.Contains(name, part) }
	switch {
	case isTimeType(name):
		return reflect.TypeFor[sql.NullTime]()
	case has("BOOL"):
		return reflect.TypeFor[sql.NullBool]()
	case has("INT"):
		return reflect.TypeFor[sql.NullInt64]()
	case has("CHAR"), has("CLOB"), has("TEXT"):
		return reflect.TypeFor[sql.NullString]()
	case has("BLOB"):
		return reflect.TypeFor[[]byte]()
	case has("REAL"), has("FLOA"), has("DOUB"):
		return reflect.TypeFor[sql.NullFloat64]()
	default:
		return reflect.TypeFor[any]()
	}
}

func isTimeType(name string) bool {
	return name == "DATE" || name == "DATETIME" || strings.HasPrefix(name, "TIMESTAMP")
}
