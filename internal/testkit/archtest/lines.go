package archtest

import (
	"go/scanner"
	"go/token"
	"io/fs"
	"strings"
	"unicode/utf8"
)

// maxColumns is the greatest width of a line of code. A tab counts as four columns.
const maxColumns = 140

// longString is the width from which a string may be the reason for a long line.
const longString = 40

// longLines checks rule 9. A line with a long string must only be broken if it has a comma or an
// operator at which that is possible. Comments do not count.
func (c *checker) longLines(f source) error {
	text, err := fs.ReadFile(c.root, f.name)
	if err != nil {
		return err
	}
	file := token.NewFileSet().AddFile(f.name, -1, len(text))
	var s scanner.Scanner
	s.Init(file, text, nil, 0)
	width := map[int]int{} // up to the end of the line's last token
	first := map[int]int{} // up to the end of its first comma or operator
	excused := map[int]bool{}
	for {
		pos, tok, lit := s.Scan()
		if tok == token.EOF {
			break
		}
		if tok == token.SEMICOLON && lit != ";" {
			continue // the end of a line
		}
		if lit == "" {
			lit = tok.String()
		}
		line := file.Line(pos)
		if tok == token.STRING && columns(lit) >= longString {
			excused[line] = true
			excused[line+strings.Count(lit, "\n")] = true
		}
		lit, _, _ = strings.Cut(lit, "\n")
		width[line] = columns(string(text[file.Offset(file.LineStart(line)):file.Offset(pos)]) + lit)
		switch tok {
		case token.COMMA, token.LAND, token.LOR, token.ADD:
			if first[line] == 0 {
				first[line] = width[line]
			}
		}
	}
	for line, columns := range width {
		breakable := first[line] > 0 && first[line] <= maxColumns
		unavoidable := excused[line] && !breakable
		if columns > maxColumns && !unavoidable {
			c.report(f, line, "%d columns: break the line, so that it has at most %d", columns, maxColumns)
		}
	}
	return nil
}

func columns(s string) int { return utf8.RuneCountInString(s) + 3*strings.Count(s, "\t") }
