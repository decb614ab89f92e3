package sqlite

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"unicode/utf8"

	"shardloom/internal/host"
)

var emptySchema = &host.Schema{}

func readSchema(files fs.FS) (*host.Schema, error) {
	if files == nil {
		return emptySchema, nil
	}
	var migrations []host.Migration
	err := fs.WalkDir(files, ".", func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() || !isMigration(entry.Name()) {
			return err
		}
		script, err := fs.ReadFile(files, path)
		if err != nil {
			return err
		}
		if !utf8.Valid(script) || !utf8.ValidString(path) {
			return fmt.Errorf("%q is not UTF-8", path)
		}
		migrations = append(migrations, host.Migration{Name: path, Script: string(script)})
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("sqlite: cannot read the migrations: %w", err)
	}
	if len(migrations) == 0 {
		return nil, errors.New("sqlite: the migrations contain no .sql file: check the go:embed pattern, or pass nil")
	}
	slices.SortStableFunc(migrations, func(a, b host.Migration) int { return comparePaths(a.Name, b.Name) })
	return &host.Schema{Migrations: migrations}, nil
}

// isMigration rejects files that revert a migration, which golang-migrate and Diesel keep beside it.
func isMigration(name string) bool {
	name = "." + strings.ToLower(name)
	return strings.HasSuffix(name, ".sql") && !strings.HasSuffix(name, ".down.sql")
}

// comparePaths compares runs of digits by value, so that 2_b.sql precedes 10_a.sql.
func comparePaths(a, b string) int {
	for a != "" && b != "" {
		restA, restB := strings.TrimLeft(a, "0123456789"), strings.TrimLeft(b, "0123456789")
		order := 0
		if restA == a || restB == b {
			order, restA, restB = cmp.Compare(a[0], b[0]), a[1:], b[1:]
		} else {
			numberA := strings.TrimLeft(strings.TrimSuffix(a, restA), "0")
			numberB := strings.TrimLeft(strings.TrimSuffix(b, restB), "0")
			order = cmp.Or(cmp.Compare(len(numberA), len(numberB)), cmp.Compare(numberA, numberB))
		}
		if order != 0 {
			return order
		}
		a, b = restA, restB
	}
	return cmp.Compare(len(a), len(b))
}
