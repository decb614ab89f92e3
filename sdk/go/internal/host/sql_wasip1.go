package host

import (
	"math"
	"unsafe"

	"shardloom/internal/abi"
)

//go:wasmimport shardloom:shard/sql@0.1.0 set-migrations
func sqlSetMigrations(migrations *[4]uint32, length uint32)

//go:wasmimport shardloom:shard/sql@0.1.0 execute
func sqlExecute(statement string, values *[2]uint64, valuesLen uint32, names *[2]uint32, namesLen uint32, answer *abi.Answer)

// InTransaction reports whether a BEGIN or SAVEPOINT is open.
func InTransaction() bool { return sqlInTransaction() }

//go:wasmimport shardloom:shard/sql@0.1.0 in-transaction
func sqlInTransaction() bool

// The cases of `sql-value`.
const (
	sqlNull = iota
	sqlInteger
	sqlReal
	sqlText
	sqlBlob
)

// The sizes of a list or string and of an `sql-value` in the canonical ABI, in bytes.
const listSize, valueSize = 8, 16

var (
	// currentSchema is the schema that the host last received.
	currentSchema *Schema
	// runningStatement keeps a statement's strings alive, and off the stack, while the host has their addresses.
	runningStatement *Statement
)

// ExecuteSQL runs a statement. All its text must be UTF-8.
func ExecuteSQL(schema *Schema, statement *Statement) (*ResultSet, error) {
	if schema != currentSchema {
		currentSchema = schema
		setMigrations(schema.Migrations)
	}
	runningStatement = statement
	defer func() { runningStatement = nil }()
	values := make([][2]uint64, len(statement.Values))
	for i, value := range statement.Values {
		values[i] = lowerValue(value)
	}
	names := make([][2]uint32, len(statement.Names))
	for i, name := range statement.Names {
		names[i][0], names[i][1] = abi.Words(name)
	}

	abi.Begin()
	defer abi.End()
	var answer abi.Answer
	sqlExecute(statement.Text, unsafe.SliceData(values), uint32(len(values)), unsafe.SliceData(names), uint32(len(names)), &answer)
	record := answer.Record()
	if record.Byte(0) != 0 {
		return nil, &SQLError{Code: record.Word(8), Name: record.Text(12), Message: record.Text(20)}
	}
	return &ResultSet{
		Columns: liftTexts(record, 8), ColumnTypes: liftTexts(record, 16), Rows: liftRows(record, 24),
		Changes: int64(record.Long(32)), LastInsertRowID: int64(record.Long(40)),
	}, nil
}

func setMigrations(migrations []Migration) {
	records := make([][4]uint32, len(migrations))
	for i, migration := range migrations {
		records[i][0], records[i][1] = abi.Words(migration.Name)
		records[i][2], records[i][3] = abi.Words(migration.Script)
	}
	sqlSetMigrations(unsafe.SliceData(records), uint32(len(records)))
}

func lowerValue(value any) [2]uint64 {
	list := func(bytes string) uint64 {
		address, length := abi.Words(bytes)
		return uint64(address) | uint64(length)<<32
	}
	switch value := value.(type) {
	case int64:
		return [2]uint64{sqlInteger, uint64(value)}
	case float64:
		return [2]uint64{sqlReal, math.Float64bits(value)}
	case string:
		return [2]uint64{sqlText, list(value)}
	case []byte:
		return [2]uint64{sqlBlob, list(abi.View(value))}
	default:
		return [2]uint64{sqlNull}
	}
}

func liftTexts(record abi.Record, offset uintptr) []string {
	items := record.List(offset, listSize)
	texts := make([]string, len(items))
	for i, item := range items {
		texts[i] = item.Text(0)
	}
	return texts
}

func liftRows(record abi.Record, offset uintptr) [][]any {
	items := record.List(offset, listSize)
	rows := make([][]any, len(items))
	for i, item := range items {
		values := item.List(0, valueSize)
		rows[i] = make([]any, len(values))
		for column, value := range values {
			rows[i][column] = liftValue(value)
		}
	}
	return rows
}

func liftValue(value abi.Record) any {
	switch value.Byte(0) {
	case sqlInteger:
		return int64(value.Long(8))
	case sqlReal:
		return math.Float64frombits(value.Long(8))
	case sqlText:
		return value.Text(8)
	case sqlBlob:
		return value.Bytes(8)
	default:
		return nil
	}
}
