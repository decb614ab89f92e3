// Package sqlite is a database/sql driver for the SQLite database of the current object. It works in shard
// handlers and HTTP components, and requires object scope.
//
//	//go:embed migrations/*.sql
//	var migrations embed.FS
//
//	var db = sqlite.Open(migrations)
//
// One *sql.DB serves all objects: a statement runs on the object whose call is in progress, and commits or rolls
// back with that call.
//
// In reading order: migrations.go reads the schema, conn.go and transaction.go implement the driver,
// call.go ties transactions and rows to a call, values.go converts parameters, and rows.go converts results.
package sqlite

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"fmt"
	"io/fs"

	"shardloom/internal/host"
)

// DriverName is the name for sql.Open, which returns the database without migrations. The data source name must
// be empty.
const DriverName = "shardloom"

// Error is the reason why a statement failed. Match it with errors.As. The call can continue.
type Error = host.SQLError

// Extended result codes, for comparison with the Code of an [Error].
const (
	ConstraintCheck      = 275
	ConstraintForeignKey = 787
	ConstraintNotNull    = 1299
	ConstraintPrimaryKey = 1555
	ConstraintUnique     = 2067
)

func init() { sql.Register(DriverName, sqliteDriver{}) }

// Open returns the database. It runs no statement, so it can initialize a package variable.
//
// The migrations are all .sql files in the file system, which may be nil. They are ordered by path, with numbers
// compared by value. An object applies those that it lacks before its next statement. If the files cannot be
// read, every statement returns that error.
func Open(migrations fs.FS) *sql.DB {
	schema, err := readSchema(migrations)
	return sql.OpenDB(connector{schema, err})
}

type connector struct {
	schema *host.Schema
	err    error
}

func (connector connector) Connect(context.Context) (driver.Conn, error) {
	if connector.err != nil {
		return nil, connector.err
	}
	return &conn{schema: connector.schema}, nil
}

func (connector) Driver() driver.Driver { return sqliteDriver{} }

type sqliteDriver struct{}

func (sqliteDriver) Open(dataSource string) (driver.Conn, error) {
	if dataSource != "" {
		return nil, fmt.Errorf("sqlite: cannot open %q: an object has one database, so pass an empty data source name", dataSource)
	}
	return &conn{schema: emptySchema}, nil
}
