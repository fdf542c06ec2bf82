package bootstrap

import (
	"bytes"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"syscall"
	"time"

	"sigs.k8s.io/yaml"

	"github.com/wherry-project/wherry/internal/base/atomicfile"
	"github.com/wherry-project/wherry/internal/base/certparse"
	"github.com/wherry-project/wherry/internal/pki"
)

// renewAfter is the age at which the administrator's certificate is replaced. It is short, so that
// a copy of the file is valid for most of pki.UserLife.
const renewAfter = 30 * 24 * time.Hour

// Admin is the administrator's kubeconfig on a member.
type Admin struct {
	File string
	// Servers are the servers of a new file.
	Servers []Server
}

// Write writes a new file. ca signs its certificate; trusted (PEM) has the CAs that verify servers.
func (a Admin) Write(ca *pki.Authority, trusted []byte, now time.Time) error {
	user, err := newAdmin(ca, now)
	if err != nil {
		return err
	}
	text, err := Kubeconfig(a.Servers, pki.AdminUser, trusted, user.Certificate, user.Key)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(a.File), 0o755); err != nil {
		return err
	}
	return atomicfile.Write(a.File, text, 0o600)
}

// Renew writes the file if it is missing, and otherwise brings its certificate, key and CAs up to
// date; all else in the file stays. It reports whether it wrote. hosts and users are the CAs that
// sign for members and for users. A damaged file is renamed to FILE.damaged and written anew. A file without an
// administrator of this cluster is an error, and is not changed.
func (a Admin) Renew(hosts, users *pki.Authority, trusted []byte, now time.Time) (bool, error) {
	old, err := os.ReadFile(a.File)
	if errors.Is(err, fs.ErrNotExist) {
		return true, a.Write(users, trusted, now)
	} else if err != nil {
		return false, err
	}
	known, err := certparse.Certificates(append(hosts.CAs(), users.CAs()...))
	if err != nil {
		return false, err
	}
	var c kubeconfig
	if err := yaml.Unmarshal(old, &c); err != nil || len(old) == 0 {
		if err := os.Rename(a.File, a.File+".damaged"); err != nil {
			return false, err
		}
		return true, a.Write(users, trusted, now)
	}
	user, cert := c.admin(known)
	if cert == nil {
		return false, fmt.Errorf("%s has no administrator of this cluster; move it away, and controld writes a new file", a.File)
	}
	text := old
	if now.Before(cert.NotBefore) || now.Sub(cert.NotBefore) > renewAfter || cert.CheckSignatureFrom(users.Certificate()) != nil {
		next, err := newAdmin(users, now)
		if err != nil {
			return false, err
		}
		text = replaceData(replaceData(text, user.Certificate, next.Certificate), user.Key, next.Key)
	}
	for _, entry := range c.Clusters {
		if entry.Cluster != nil && signedBy(entry.Cluster.CA, known) != nil {
			text = replaceData(text, entry.Cluster.CA, trusted)
		}
	}
	if bytes.Equal(text, old) {
		return false, nil
	}
	return true, rewrite(a.File, text)
}

// admin returns the administrator whose certificate one of the CAs signed, or nil.
func (c kubeconfig) admin(cas []*x509.Certificate) (*userPart, *x509.Certificate) {
	for _, u := range c.Users {
		if u.User == nil || len(u.User.Key) == 0 {
			continue
		}
		cert := signedBy(u.User.Certificate, cas)
		if cert != nil && cert.Subject.CommonName == pki.AdminUser && slices.Contains(cert.Subject.Organization, pki.MastersGroup) {
			return u.User, cert
		}
	}
	return nil, nil
}

// signedBy returns the first certificate in text (PEM) if one of the CAs signed it, and otherwise nil.
func signedBy(text []byte, cas []*x509.Certificate) *x509.Certificate {
	block, _ := pem.Decode(text)
	if block == nil {
		return nil
	}
	cert, err := certparse.Certificate(block.Bytes)
	if err != nil || !slices.ContainsFunc(cas, func(ca *x509.Certificate) bool { return cert.CheckSignatureFrom(ca) == nil }) {
		return nil
	}
	return cert
}

func newAdmin(ca *pki.Authority, now time.Time) (userPart, error) {
	key, err := pki.NewKey()
	if err != nil {
		return userPart{}, err
	}
	cert, err := ca.Sign(key.Public(), pki.AdminRequest(), now)
	if err != nil {
		return userPart{}, err
	}
	keyPEM, err := pki.EncodeKey(key)
	return userPart{Certificate: pki.EncodeCertificate(cert), Key: keyPEM}, err
}

// replaceData replaces a value in base64. Editing the text preserves the fields that kubeconfig lacks.
// One value may be the beginning of another, so only entire values match.
func replaceData(text, old, next []byte) []byte {
	from := base64.StdEncoding.AppendEncode(nil, old)
	to := base64.StdEncoding.AppendEncode(nil, next)
	return regexp.MustCompile(`[A-Za-z0-9+/]+=*`).ReplaceAllFunc(text, func(value []byte) []byte {
		if bytes.Equal(value, from) {
			return to
		}
		return value
	})
}

// rewrite replaces a file's content. It follows a symbolic link, and preserves the mode and owner.
func rewrite(file string, text []byte) error {
	file, err := filepath.EvalSymlinks(file)
	if err != nil {
		return err
	}
	info, err := os.Stat(file)
	if err != nil {
		return err
	}
	if err := atomicfile.Write(file, text, info.Mode().Perm()); err != nil {
		return err
	}
	owner := info.Sys().(*syscall.Stat_t)
	return os.Lchown(file, int(owner.Uid), int(owner.Gid))
}
