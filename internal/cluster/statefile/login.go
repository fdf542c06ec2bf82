package statefile

import (
	"fmt"
	"os"
	"unicode/utf8"
)

// Login returns the credentials for a repository from the file that --credentials-file names, or "" without a file.
func Login(file string) (string, error) {
	if file == "" {
		return "", nil
	}
	text, err := os.ReadFile(file)
	if err != nil {
		return "", fmt.Errorf("--credentials-file: %w", err)
	}
	if len(text) > 1<<20 || !utf8.Valid(text) {
		return "", fmt.Errorf("--credentials-file: %s is not a short text file", file)
	}
	return string(text), nil
}
