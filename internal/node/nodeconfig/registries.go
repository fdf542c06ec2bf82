package nodeconfig

import (
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/wherry-project/wherry/internal/base/certparse"
	"github.com/wherry-project/wherry/internal/runtime/images"
	"github.com/wherry-project/wherry/internal/settings"
)

// registry configures access to one registry.
type registry struct {
	Mirrors      []string `json:"mirrors"`
	PlainHTTP    bool     `json:"plain-http"`
	SkipVerify   bool     `json:"skip-verify"`
	CAFile       string   `json:"ca-file"`
	Username     string   `json:"username"`
	PasswordFile string   `json:"password-file"`
}

// addTo reads the files that the entry names, and adds the registry and its login to cfg.
func (r registry) addTo(cfg *images.Config, host string) error {
	if err := settings.CheckRegistry(host, r.Mirrors); err != nil {
		return err
	}
	access := images.Registry{Mirrors: r.Mirrors, PlainHTTP: r.PlainHTTP, SkipVerify: r.SkipVerify}
	if r.CAFile != "" {
		var err error
		if access.CA, err = os.ReadFile(r.CAFile); err != nil {
			return fmt.Errorf("ca-file: %w", err)
		}
		if !certparse.AppendToPool(x509.NewCertPool(), access.CA) {
			return fmt.Errorf("ca-file: %s contains no PEM certificate", r.CAFile)
		}
	}
	if (r.Username == "") != (r.PasswordFile == "") {
		return errors.New("set both username and password-file, or neither")
	}
	if r.Username != "" {
		password, err := os.ReadFile(r.PasswordFile)
		if err != nil {
			return fmt.Errorf("password-file: %w", err)
		}
		cfg.Logins = append(cfg.Logins, images.Auth{For: host, Username: r.Username, Password: strings.TrimRight(string(password), "\r\n")})
	}
	cfg.Registries[host] = access
	return nil
}
