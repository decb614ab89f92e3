//go:build !wasip1

package host

import (
	"encoding/binary"
	"math"
	"slices"
	"strconv"
)

// InTransaction reports whether a BEGIN or SAVEPOINT is open.
func InTransaction() bool { return string(ask("sql-in-transaction")[0]) == "true" }

// ExecuteSQL runs a statement. All its text must be UTF-8.
func ExecuteSQL(schema *Schema, statement *Statement) (*ResultSet, error) {
	if world := Current(); schema != world.schema {
		var fields []any
		for _, migration := range schema.Migrations {
			fields = append(fields, migration.Name, migration.Script)
		}
		ask("sql-migrations", fields...)
		world.schema = schema
	}
	fields := []any{statement.Text, len(statement.Names)}
	for _, name := range statement.Names {
		fields = append(fields, name)
	}
	for _, value := range statement.Values {
		fields = append(fields, encodeValue(value))
	}
	switch status, response := send("sql", fields...); status {
	case "ok":
		return decodeResult(response), nil
	case "sql-error":
		return nil, &SQLError{Code: uint32(number(response[0])), Name: string(response[1]), Message: string(response[2])}
	default:
		panic(string(response[0]))
	}
}

func decodeResult(response [][]byte) *ResultSet {
	rowID, _ := strconv.ParseInt(string(response[1]), 10, 64)
	result := &ResultSet{Changes: int64(number(response[0])), LastInsertRowID: rowID}
	columnCount := int(number(response[2]))
	columns, values := response[3:3+2*columnCount], response[3+2*columnCount:]
	for column := range slices.Chunk(columns, 2) {
		result.Columns = append(result.Columns, string(column[0]))
		result.ColumnTypes = append(result.ColumnTypes, string(column[1]))
	}
	for fields := range slices.Chunk(values, max(columnCount, 1)) {
		row := make([]any, len(fields))
		for i, field := range fields {
			row[i] = decodeValue(field)
		}
		result.Rows = append(result.Rows, row)
	}
	return result
}

func encodeValue(value any) []byte {
	switch value := value.(type) {
	case int64:
		return binary.BigEndian.AppendUint64([]byte{'i'}, uint64(value))
	case float64:
		return binary.BigEndian.AppendUint64([]byte{'r'}, math.Float64bits(value))
	case string:
		return append([]byte{'t'}, value...)
	case []byte:
		return append([]byte{'b'}, value...)
	default:
		return []byte{'n'}
	}
}

func decodeValue(field []byte) any {
	switch data := field[1:]; field[0] {
	case 'i':
		return int64(binary.BigEndian.Uint64(data))
	case 'r':
		return math.Float64frombits(binary.BigEndian.Uint64(data))
	case 't':
		return string(data)
	case 'b':
		return data
	default:
		return nil
	}
}
