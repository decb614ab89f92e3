package sqlite

import (
	"database/sql/driver"
	"fmt"
	"strings"
	"time"
)

// storedLayout is the format of CURRENT_TIMESTAMP, with a fraction if there is one. In UTC, such text sorts by time.
const storedLayout = "2006-01-02 15:04:05.999999999"

// layouts are the date formats that SQLite's own functions accept, with a space before the time. Parsing accepts a
// fraction after the seconds.
var layouts = []string{time.DateTime, time.DateOnly, time.DateTime + "Z07:00", "2006-01-02 15:04", "2006-01-02 15:04Z07:00"}

// Time scans a time from an expression such as max(created), which has no declared type. It accepts text in
// SQLite's date formats, and an integer as Unix seconds. For a value that may be NULL, use sql.Null[sqlite.Time].
type Time struct{ time.Time }

// Scan implements sql.Scanner.
func (t *Time) Scan(value any) error {
	switch value := value.(type) {
	case time.Time:
		t.Time = value
		return nil
	case int64:
		t.Time = time.Unix(value, 0).UTC()
		return nil
	case string:
		if parsed, isTime := parseTime(value); isTime {
			t.Time = parsed
			return nil
		}
	}
	return fmt.Errorf("sqlite: cannot scan %#v as a time", value)
}

// Value implements driver.Valuer.
func (t Time) Value() (driver.Value, error) { return t.Time, nil }

func formatTime(t time.Time) (string, error) {
	if year := t.UTC().Year(); year < 0 || year > 9999 {
		return "", fmt.Errorf("the year %d is outside SQLite's range of 0 to 9999", year)
	}
	return t.UTC().Format(storedLayout), nil
}

func parseTime(text string) (time.Time, bool) {
	text = strings.Replace(text, "T", " ", 1)
	for _, layout := range layouts {
		if parsed, err := time.Parse(layout, text); err == nil {
			return parsed.UTC(), true
		}
	}
	return time.Time{}, false
}
