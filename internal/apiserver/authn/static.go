package authn

import (
	"bytes"
	"crypto/sha256"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/pki"
)

// Tokens maps the hashes of tokens to users. Because of the hashes, the time of a look-up does not
// reveal how close a guessed token is.
type Tokens map[[sha256.Size]byte]api.User

// maxTokenFile bounds the size of a token file, in bytes.
const maxTokenFile = 10 << 20

// ReadTokens reads a token file in Kubernetes' format: each line contains token, user, uid and,
// optionally, the groups, in quotes if there are several. Lines that start with # are comments.
// Errors contain line numbers but never tokens.
func ReadTokens(file string) (Tokens, error) {
	f, err := os.Open(file)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	b, err := io.ReadAll(io.LimitReader(f, maxTokenFile+1))
	if err != nil {
		return nil, err
	}
	if len(b) > maxTokenFile {
		return nil, fmt.Errorf("%s: the file is too large: the maximum is %d bytes", file, maxTokenFile)
	}
	out, err := parseTokens(b)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	return out, nil
}

func parseTokens(b []byte) (Tokens, error) {
	r := csv.NewReader(bytes.NewReader(b))
	r.FieldsPerRecord = -1
	r.Comment = '#'
	r.TrimLeadingSpace = true
	out := Tokens{}
	lines := map[[sha256.Size]byte]int{}
	for {
		row, err := r.Read()
		if errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			if bad, ok := errors.AsType[*csv.ParseError](err); ok {
				return nil, fmt.Errorf("line %d: %w", bad.StartLine, bad.Err)
			}
			return nil, err
		}
		line, _ := r.FieldPos(0)
		u, token, err := tokenUser(row)
		if err != nil {
			return nil, fmt.Errorf("line %d: %w", line, err)
		}
		sum := sha256.Sum256([]byte(token))
		if before, twice := lines[sum]; twice {
			return nil, fmt.Errorf("line %d: same token as in line %d", line, before)
		}
		out[sum] = u
		lines[sum] = line
	}
	if len(out) == 0 {
		return nil, errors.New("the file contains no token")
	}
	return out, nil
}

func tokenUser(row []string) (u api.User, token string, err error) {
	for i := range row {
		row[i] = strings.TrimSpace(row[i])
	}
	switch {
	case len(row) < 3:
		return u, "", errors.New("must be token,user,uid, optionally with groups")
	case len(row) > 4:
		return u, "", errors.New("several groups must be in quotes: \"one,two\"")
	case row[0] == "":
		return u, "", errors.New("the token is empty")
	case row[1] == "":
		return u, "", errors.New("the user is empty")
	}
	u = api.User{Name: row[1], UID: row[2]}
	if len(row) < 4 || row[3] == "" {
		return u, row[0], nil
	}
	for g := range strings.SplitSeq(row[3], ",") {
		u.Groups = append(u.Groups, strings.TrimSpace(g))
	}
	for _, g := range []string{pki.MembersGroup, pki.NodesGroup} {
		if slices.Contains(u.Groups, g) {
			return u, "", fmt.Errorf("the group %s is reserved for members and nodes, which use certificates", g)
		}
	}
	return u, row[0], nil
}

// find returns the user of a token.
func (t Tokens) find(token string) (api.User, bool) {
	if len(t) == 0 {
		return api.User{}, false
	}
	u, ok := t[sha256.Sum256([]byte(token))]
	u.Groups = slices.Clone(u.Groups)
	return u, ok
}
