package restic

import (
	"encoding/pem"
	"fmt"
	"net/url"
	"slices"
	"strings"
)

// The variables of a credentials file that restic 0.14 does not read itself.
const (
	restUser     = "RESTIC_REST_USERNAME"
	restPassword = "RESTIC_REST_PASSWORD"
	hostKey      = "SSH_HOST_KEY"
)

// variables has the names that a credentials file may set, by the scheme of the address.
var variables = map[string][]string{
	schemeS3:   {"AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_DEFAULT_REGION"},
	schemeREST: {restUser, restPassword},
	schemeSFTP: {hostKey},
}

// credentials is a parsed credentials file. key and cas are PEM.
type credentials struct {
	values   url.Values
	key, cas string
}

func parseCredentials(scheme, text string) (credentials, error) {
	c := credentials{values: url.Values{}}
	for rest := strings.TrimSpace(text); rest != ""; rest = strings.TrimSpace(rest) {
		if block, after := pem.Decode([]byte(rest)); block != nil && strings.HasPrefix(rest, "-----") {
			c.addBlock(block)
			rest = string(after)
			continue
		}
		var line string
		line, rest, _ = strings.Cut(rest, "\n")
		if strings.HasPrefix(line, "#") {
			continue
		}
		name, value := parseAssignment(line)
		if !slices.Contains(variables[scheme], name) { // the line may be secret, so it is not quoted
			return c, fmt.Errorf("%w: for %s, the file may have PEM blocks and lines NAME=VALUE "+
				"with the names %s", ErrCredentialsFile, scheme, strings.Join(variables[scheme], ", "))
		}
		c.values.Add(name, value)
	}
	return c, c.checkComplete(scheme)
}

func (c *credentials) addBlock(block *pem.Block) {
	if block.Type == "CERTIFICATE" {
		c.cas += string(pem.EncodeToMemory(block))
	} else {
		c.key = string(pem.EncodeToMemory(block))
	}
}

// parseAssignment parses NAME=VALUE, which may begin with "export" and have quotes around the value.
func parseAssignment(line string) (name, value string) {
	name, value, _ = strings.Cut(strings.TrimPrefix(strings.TrimSpace(line), "export "), "=")
	for _, quote := range []string{`"`, `'`} {
		if len(value) > 1 && strings.HasPrefix(value, quote) && strings.HasSuffix(value, quote) {
			return name, value[1 : len(value)-1]
		}
	}
	return name, value
}

func (c *credentials) checkComplete(scheme string) error {
	hasAccessKey := c.values.Has("AWS_ACCESS_KEY_ID") && c.values.Has("AWS_SECRET_ACCESS_KEY")
	switch {
	case scheme == schemeSFTP && c.key == "":
		return fmt.Errorf("%w: SFTP needs a file with a private SSH key that has no passphrase", ErrCredentialsFile)
	case scheme == schemeS3 && !hasAccessKey:
		return fmt.Errorf("%w: S3 needs a file with the lines AWS_ACCESS_KEY_ID=… and "+
			"AWS_SECRET_ACCESS_KEY=…", ErrCredentialsFile)
	default:
		return nil
	}
}
