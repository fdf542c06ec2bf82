package cli

import (
	"fmt"
	"io"
	"os"
	"strings"
	"unicode"
)

// printable replaces the control characters of a text, except line breaks and tabs. Texts of nodes and
// extensions could otherwise send commands to the terminal, or reverse the direction of the rest of a line.
func printable(text string) string {
	return strings.Map(func(r rune) rune {
		if unicode.In(r, unicode.Cc, unicode.Bidi_Control) && r != '\n' && r != '\t' {
			return unicode.ReplacementChar
		}
		return r
	}, text)
}

// printableWriter writes printable text.
type printableWriter struct{ to io.Writer }

// Write implements io.Writer.
func (w printableWriter) Write(b []byte) (int, error) {
	if _, err := io.WriteString(w.to, printable(string(b))); err != nil {
		return 0, err
	}
	return len(b), nil
}

// oneLine returns a printable text without line breaks and tabs.
func oneLine(text string) string {
	return strings.NewReplacer("\n", " ", "\t", " ").Replace(printable(text))
}

// printRow writes a row of a table. A cell cannot add columns or rows.
func printRow(w io.Writer, cells ...string) {
	for i, cell := range cells {
		cells[i] = oneLine(cell)
	}
	fmt.Fprintln(w, strings.Join(cells, "\t"))
}

// fatal prints the error of any command, also of kubectl's, and exits.
func fatal(message string, code int) {
	if message != "" {
		fmt.Fprintln(os.Stderr, printable(strings.TrimSuffix(withSnapshotHint(withEndedHint(withInstallHint(message))), "\n")))
	}
	os.Exit(code)
}
