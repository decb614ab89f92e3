package sqlite

import (
	"database/sql/driver"
	"errors"
	"fmt"
	"time"
	"unicode/utf8"

	"shardloom/internal/host"
)

// bind converts the arguments to SQLite's storage classes. It checks all text, because the host traps on invalid
// UTF-8.
func bind(text string, args []driver.NamedValue) (*host.Statement, error) {
	if !utf8.ValidString(text) {
		return nil, errors.New("sqlite: the statement is not UTF-8")
	}
	statement := &host.Statement{Text: text, Values: make([]any, len(args))}
	for i, arg := range args {
		if (arg.Name == "") != (args[0].Name == "") {
			return nil, errors.New("sqlite: cannot mix named and positional arguments: use sql.Named for all or for none")
		}
		if !utf8.ValidString(arg.Name) {
			return nil, fmt.Errorf("sqlite: argument %d: the name is not UTF-8", arg.Ordinal)
		}
		if arg.Name != "" {
			statement.Names = append(statement.Names, arg.Name)
		}
		value, err := toStorageClass(arg.Value)
		if err != nil {
			return nil, fmt.Errorf("sqlite: argument %d: %w", arg.Ordinal, err)
		}
		statement.Values[i] = value
	}
	return statement, nil
}

func toStorageClass(value driver.Value) (any, error) {
	switch typed := value.(type) {
	case nil, int64, float64:
		return value, nil
	case bool:
		if typed {
			return int64(1), nil
		}
		return int64(0), nil
	case string:
		if !utf8.ValidString(typed) {
			return nil, errors.New("the string is not UTF-8: pass a []byte to store it as a BLOB")
		}
		return value, nil
	case []byte:
		if typed == nil {
			return nil, nil
		}
		return value, nil
	case time.Time:
		return formatTime(typed)
	default:
		return nil, fmt.Errorf("unsupported type %T", value)
	}
}
