package archtest

import (
	"strings"
	"testing"
)

func TestParsedTexts(t *testing.T) {
	const (
		product = "internal/api/t.go"
		owner   = "internal/network/t.go"
		test    = "internal/api/t_test.go"
	)
	tests := []struct {
		name        string
		file        string
		statement   string
		wantRefused bool
	}{
		{"Contains", product, `strings.Contains(err.Error(), "full")`, true},
		{"HasPrefix", product, `strings.HasPrefix(failed.Error(), "dial")`, true},
		{"Cut", product, `strings.Cut(err.Error(), "desc = ")`, true},
		{"a regular expression", product, `dialed.FindStringSubmatch(err.Error())`, true},
		{"through a variable", product, `text := err.Error(); strings.HasSuffix(text, "full")`, true},
		{"through a conversion", product, `bytes.Contains([]byte(strings.ToLower(err.Error())), full)`, true},
		{"through Sprint", product, `strings.Contains(fmt.Sprint(err), "full")`, true},
		{"compared with a literal", product, `_ = err.Error() == "closed"`, true},
		{"compared with a sentinel", product, `_ = err.Error() != errNoKey.Error()`, true},
		{"a switch", product, `switch err.Error() {}`, true},
		{"a message", product, `strings.Contains(event.Message, "quota")`, true},
		{"the message of a gRPC status", product, `strings.Contains(s.Message(), "quota")`, true},
		{"an error in a package that owns messages", owner, `strings.Contains(err.Error(), "full")`, true},

		{"a message in a package that owns messages", owner, `strings.Contains(event.Message, "quota")`, false},
		{"in a test", test, `strings.Contains(err.Error(), "full")`, false},
		{"compared with the last that was logged", product, `_ = err.Error() != logged`, false},
		{"an empty message", product, `_ = event.Message == ""`, false},
		{"the first line", product, `strings.Cut(err.Error(), "\n")`, false},
		{"reworded for display", product, `strings.ReplaceAll(err.Error(), "field", "key")`, false},
	}
	rules := small()
	rules.MessageReaders = "network"
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			found, err := Check(tree(tt.file, "package x\nfunc f() {\n"+tt.statement+"\n}\n"), rules)
			if err != nil {
				t.Fatal(err)
			}
			refused := len(found) == 1 && strings.Contains(found[0], "is for people")
			if refused != tt.wantRefused || len(found) > 0 && !refused {
				t.Errorf("%s in %s: found %q, want a refusal: %v", tt.statement, tt.file, found, tt.wantRefused)
			}
		})
	}
}
