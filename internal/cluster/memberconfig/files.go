package memberconfig

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/wherry-project/wherry/internal/apiserver/audit"
	"github.com/wherry-project/wherry/internal/apiserver/authn"
	"github.com/wherry-project/wherry/internal/cluster/member"
)

// OpenAudit opens the configured audit log, or returns nil if there is none. It
// reports an invalid policy or file at startup.
func (c Config) OpenAudit(log *slog.Logger) (*audit.Log, error) {
	if c.AuditLog == "" {
		return nil, nil
	}
	policy := audit.AllMetadata()
	if c.AuditPolicy != "" {
		var err error
		if policy, err = audit.ReadPolicy(c.AuditPolicy); err != nil {
			return nil, fmt.Errorf("audit-policy: %w", err)
		}
	}
	f, err := os.OpenFile(c.AuditLog, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, fmt.Errorf("audit-log: %w", err)
	}
	if err := f.Close(); err != nil {
		return nil, fmt.Errorf("audit-log: %w", err)
	}
	return audit.Open(audit.File{Path: c.AuditLog, MaxMiB: c.AuditLogMaxMiB, MaxFiles: c.AuditLogMaxFiles, MaxDays: c.AuditLogMaxDays},
		policy, log), nil
}

// StaticTokens reads the configured token file, or returns nil if there is none.
// It reports an invalid file at startup.
func (c Config) StaticTokens() (authn.Tokens, error) {
	if c.TokenAuthFile == "" {
		return nil, nil
	}
	t, err := authn.ReadTokens(c.TokenAuthFile)
	if err != nil {
		return nil, fmt.Errorf("token-auth-file: %w", err)
	}
	return t, nil
}

// DataFree returns an error while a takeover has the member's data. Other errors are left to member.Open, which knows their
// remedies.
func (c Config) DataFree() (struct{}, error) {
	if paused, _ := member.Paused(c.DataDir); paused {
		return struct{}{}, errors.New("a takeover is in progress")
	}
	return struct{}{}, nil
}

// defaultManifests is the folder whose files a member applies.
//
//reference:file
const defaultManifests = "/etc/wherry/manifests"

// ManifestsDir returns the folder manifests, which is beside the configuration file.
func (c Config) ManifestsDir() string {
	return filepath.Join(filepath.Dir(c.File), filepath.Base(defaultManifests))
}
