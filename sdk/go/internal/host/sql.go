package host

// Migration is one step in the history of a schema, as in `sql.wit`.
type Migration struct{ Name, Script string }

// Schema is a list of migrations. Its address identifies it, so that the host receives it only once.
type Schema struct{ Migrations []Migration }

// Statement is an SQL statement with its parameters.
type Statement struct {
	Text string
	// Each value is nil, an int64, a float64, a string or a []byte.
	Values []any
	// The name of each value. It is empty if the values are bound by position.
	Names []string
}

// ResultSet is the result of a statement, as in `sql.wit`. Its values have the types of [Statement.Values].
type ResultSet struct {
	Columns, ColumnTypes     []string
	Rows                     [][]any
	Changes, LastInsertRowID int64
}

// SQLError is the reason why a statement failed. The call can continue.
type SQLError struct {
	// SQLite's extended result code. The low 8 bits are the primary code.
	Code uint32
	// The name of the code, such as SQLITE_CONSTRAINT_UNIQUE.
	Name    string
	Message string
}

func (err *SQLError) Error() string { return err.Name + ": " + err.Message }

// BeginSQLCall runs before a handler, and its result runs when the handler returns. The SQL driver replaces it.
var BeginSQLCall = func() (end func()) { return func() {} }
