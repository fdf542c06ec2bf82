package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/wherry-project/wherry/internal/cluster/member"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/pki/join"
)

// joinCluster requests an identity from a cluster and writes the data with which the
// daemon starts.
func joinCluster(ctx context.Context, cfg config, addresses, tokenFile string, standby bool, out io.Writer) error {
	if err := member.RefuseData(cfg.DataDir); err != nil {
		return err
	}
	list, err := join.Addresses(addresses)
	if err != nil {
		return err
	}
	token, err := readToken(tokenFile)
	if err != nil {
		return err
	}
	self, err := cfg.advertise()
	if err != nil {
		return err
	}
	joiner := cfg.member(self)
	joiner.Standby = standby
	m, err := joiner.Join(ctx, cfg.DataDir, list, token)
	if err != nil {
		return err
	}
	if err := cfg.writeIfMissing(); err != nil {
		return err
	}
	if err := m.Save(cfg.DataDir); err != nil {
		return err
	}
	_, err = fmt.Fprintf(out, "joined cluster %s as member %s\nnext: start controld\n", m.Settings.ClusterID, m.ID)
	return err
}

func readToken(file string) (pki.Token, error) {
	if file == "" {
		return pki.Token{},
			errors.New("--token-file must name a file with a token; `wherry cluster token create --role control` prints one")
	}
	b, err := os.ReadFile(file)
	if err != nil {
		return pki.Token{}, err
	}
	t, err := pki.ParseToken(string(b))
	if err != nil {
		return t, fmt.Errorf("%s: %w", file, err)
	}
	return t, nil
}
