package client

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"errors"
	"fmt"
	"os"
	"strings"
)

// tlsConfig returns the configuration with which a user connects to a cluster. Without a certificate
// authority, it trusts those of the system.
func tlsConfig(cluster clusterEntry, user userEntry) (*tls.Config, error) {
	config := &tls.Config{ServerName: cluster.TLSServerName}
	if cluster.CAData != "" || cluster.CAFile != "" {
		ca, err := dataOrFile(cluster.CAData, cluster.CAFile)
		if err != nil {
			return nil, fmt.Errorf("certificate-authority: %w", err)
		}
		config.RootCAs = x509.NewCertPool()
		if !config.RootCAs.AppendCertsFromPEM(ca) {
			return nil, errors.New("certificate-authority: has no certificate in PEM")
		}
	}
	if user.CertificateData == "" && user.CertificateFile == "" {
		return config, nil
	}
	// Each handshake reads the files, so that a renewed certificate is used.
	config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return user.certificate() }
	_, err := user.certificate()
	return config, err
}

func (u userEntry) certificate() (*tls.Certificate, error) {
	certificate, err := dataOrFile(u.CertificateData, u.CertificateFile)
	if err != nil {
		return nil, fmt.Errorf("client-certificate: %w", err)
	}
	key, err := dataOrFile(u.KeyData, u.KeyFile)
	if err != nil {
		return nil, fmt.Errorf("client-key: %w", err)
	}
	pair, err := tls.X509KeyPair(certificate, key)
	if err != nil {
		return nil, fmt.Errorf("client-certificate and client-key: %w", err)
	}
	return &pair, nil
}

func dataOrFile(data, file string) ([]byte, error) {
	switch {
	case data != "":
		return base64.StdEncoding.DecodeString(data)
	case file != "":
		return os.ReadFile(file)
	default:
		return nil, errors.New("is missing")
	}
}

// bearer sends a token with each call. It reads the file each time, because such tokens are replaced before they expire.
type bearer struct{ token, file string }

// GetRequestMetadata implements credentials.PerRPCCredentials.
func (b bearer) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	token := b.token
	if b.file != "" {
		text, err := os.ReadFile(b.file)
		if err != nil {
			return nil, fmt.Errorf("tokenFile: %w", err)
		}
		token = strings.TrimSpace(string(text))
	}
	return map[string]string{"authorization": "Bearer " + token}, nil
}

// RequireTransportSecurity implements credentials.PerRPCCredentials.
func (bearer) RequireTransportSecurity() bool { return true }
