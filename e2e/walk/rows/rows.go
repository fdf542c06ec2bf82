// Package rows defines the data of the walk's applications. A volume has a list of rows, which only grows. The client gives each
// row a number that it never uses again, so the rows identify their history: a copy is an ancestor of a volume if its rows are a
// prefix of the volume's rows.
package rows

import (
	"fmt"
	"slices"
	"strings"
)

// File is the name of the file with a volume's rows.
const File = "rows"

// Migration is the number of the row that a version writes when it starts on the data of another version.
const Migration = 0

// Row is one write.
type Row struct {
	// Number is positive, or Migration.
	Number int
	// Version is the version of the application that wrote the row.
	Version int
}

// Line returns the row as it is stored in File.
func (r Row) Line() string { return fmt.Sprintf("%d %d\n", r.Number, r.Version) }

// Rows is the content of a volume, the oldest row first.
type Rows []Row

// ParseFile parses the content of File.
func ParseFile(text string) (Rows, error) {
	var all Rows
	for line := range strings.Lines(text) {
		number, version, _ := strings.Cut(line, " ")
		r := Row{Number: atoi(number), Version: atoi(strings.TrimSuffix(version, "\n"))}
		if r.Line() != line {
			return nil, fmt.Errorf("line %d of the file %s is malformed: %q", len(all)+1, File, line)
		}
		all = append(all, r)
	}
	return all, nil
}

// atoi returns the value of decimal digits. The callers detect other characters by formatting the result again.
func atoi(digits string) (n int) {
	for _, d := range digits {
		n = 10*n + int(d-'0')
	}
	return n
}

// String returns the runs of consecutive rows, such as "v1:0-57 v1:60-61 v2:0-0", or "no rows".
func (rs Rows) String() string {
	if len(rs) == 0 {
		return empty
	}
	var runs []string
	first := rs[0]
	for i, r := range rs {
		if i+1 < len(rs) && rs[i+1] == (Row{Number: r.Number + 1, Version: r.Version}) {
			continue
		}
		runs = append(runs, fmt.Sprintf(runFormat, r.Version, first.Number, r.Number))
		if i+1 < len(rs) {
			first = rs[i+1]
		}
	}
	return strings.Join(runs, " ")
}

const (
	empty     = "no rows"
	runFormat = "v%d:%d-%d"
)

// MarshalText implements encoding.TextMarshaler.
func (rs Rows) MarshalText() ([]byte, error) { return []byte(rs.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (rs *Rows) UnmarshalText(text []byte) error {
	*rs = nil
	if string(text) == empty {
		return nil
	}
	for run := range strings.FieldsSeq(string(text)) {
		var version, first, last int
		if _, err := fmt.Sscanf(run, runFormat, &version, &first, &last); err != nil {
			return fmt.Errorf("parse the rows %q: %w", run, err)
		}
		for n := first; n <= last; n++ {
			*rs = append(*rs, Row{Number: n, Version: version})
		}
	}
	return nil
}

// Continues reports whether rs begins with all rows of ancestor.
func (rs Rows) Continues(ancestor Rows) bool {
	return len(ancestor) <= len(rs) && slices.Equal(rs[:len(ancestor)], ancestor)
}

// Among returns the rows whose numbers are in a set.
func (rs Rows) Among(numbers map[int]bool) Rows {
	return slices.DeleteFunc(slices.Clone(rs), func(r Row) bool { return !numbers[r.Number] })
}

// SameMoment reports whether two volumes, to which one program writes each row in turn, can be crash-consistent with each other.
// One of them may lack the last row.
func SameMoment(a, b Rows) bool {
	return a.last(0) == b.last(0) || a.last(1) == b.last(0) || a.last(0) == b.last(1)
}

// last returns the row that precedes the last skip rows, or the zero Row.
func (rs Rows) last(skip int) Row {
	if len(rs) <= skip {
		return Row{}
	}
	return rs[len(rs)-1-skip]
}

// LastStart returns the version whose data the last version has found, or 0, and the rows that the last version has written since.
func (rs Rows) LastStart() (found int, written Rows) {
	i := len(rs)
	for i > 0 && rs[i-1].Version == rs.last(0).Version {
		i--
	}
	return rs[:i].last(0).Version, rs[i:]
}

// Report is an application's answer to a write. The row is on the disk of every volume.
type Report struct {
	Version int
	Volumes []Volume
}

// Volume is the state of a volume after a write.
type Volume struct {
	Rows Rows
	// Capacity is the size of the file system in bytes.
	Capacity int64
	// Damage says what is wrong with the files, and is empty for an intact volume.
	Damage string
}
