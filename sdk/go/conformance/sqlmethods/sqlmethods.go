// Package sqlmethods implements the SQL methods of both conformance guests.
package sqlmethods

import (
	"database/sql"
	"embed"
	"errors"
	"fmt"

	"shardloom/sqlite"
)

//go:embed migrations/*.sql
var migrations embed.FS

var db = sqlite.Open(migrations)

// size is the smallest positive integer that a float64 cannot represent.
const size = 1<<53 + 1

// FirstText implements `sql`.
func FirstText(statement string) (text string, err error) {
	if err = db.QueryRow(statement).Scan(&text); errors.Is(err, sql.ErrNoRows) {
		return "", nil
	}
	return text, err
}

// Copy implements `sql-copy`. It uses a transaction, so that the suite covers one in a component.
func Copy(query string) (string, error) {
	values, err := onlyRow(query)
	if err != nil {
		return "", err
	}
	tx, err := db.Begin()
	if err != nil {
		return "", err
	}
	defer tx.Rollback()
	for _, value := range values {
		if _, err := tx.Exec("INSERT INTO copies(value) VALUES (?)", value); err != nil {
			return "", err
		}
	}
	return "", tx.Commit()
}

func onlyRow(query string) ([]any, error) {
	rows, err := db.Query(query)
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	columns, err := rows.Columns()
	if err != nil || !rows.Next() {
		return nil, errors.Join(err, rows.Err())
	}
	values, destinations := make([]any, len(columns)), make([]any, len(columns))
	for i := range values {
		destinations[i] = &values[i]
	}
	return values, rows.Scan(destinations...)
}

// Insert implements `sql-insert`.
func Insert(name string) (string, error) {
	result, err := db.Exec("INSERT INTO items(name, size) VALUES (:name, :size)", sql.Named("size", size), sql.Named("name", name))
	if err != nil {
		return "", err
	}
	changes, changesErr := result.RowsAffected()
	rowID, rowIDErr := result.LastInsertId()
	return fmt.Sprint(changes, rowID), errors.Join(changesErr, rowIDErr)
}
