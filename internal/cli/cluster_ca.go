package cli

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"os"

	"github.com/spf13/cobra"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/base/certparse"
	"github.com/wherry-project/wherry/internal/pki"
)

func (c *clusterCommands) rotateCA() *cobra.Command {
	var finish bool
	cmd := &cobra.Command{
		Use:   "rotate-ca [--finish]",
		Short: "Replace the cluster's CA, in two steps",
		Args:  cobra.NoArgs,
		Long: "Replace the cluster's CA, so that its key is useless to anyone who has the disk of a " +
			"removed member.\n\n" +
			"The first step creates a new CA, which signs users' certificates from then on, and writes a " +
			"new key and certificate to this kubeconfig. Both CAs are trusted until the second step. In the " +
			"meantime, replace other copies of this kubeconfig, issue new certificates to other users, and " +
			"restart programs in pods that read ca.crt only at startup.\n\n" +
			"The second step, --finish, ends the trust in the old CA: user certificates that it signed are " +
			"rejected. Join tokens are deleted, because they refer to the old CA. Members and nodes get " +
			"new certificates automatically; a machine that is off gets its certificate when it returns. " +
			"In an emergency, run both steps in direct succession.",
		Example: "  wherry cluster rotate-ca\n  wherry cluster rotate-ca --finish",
		RunE: c.connected(func(ctx context.Context, client wherryv1.ClusterClient, _ []string) error {
			key, csr, err := newKeyAndCSR()
			if err != nil {
				return err
			}
			r, err := client.RotateCA(ctx, &wherryv1.RotateCARequest{Finish: finish, Csr: csr})
			if err != nil {
				return err
			}
			file, err := c.renewKubeconfig(r, key)
			if err != nil {
				return fmt.Errorf("the CA was rotated, but the kubeconfig could not be updated: %w", err)
			}
			if finish {
				fmt.Fprintf(c.Out, "the old CA is no longer trusted; %s is up to date\n"+
					"a member that is unreachable now trusts the old CA until it has caught up; check `wherry cluster members`\n", file)
				return nil
			}
			fmt.Fprintf(c.Out, "a new CA signs users' certificates from now on; %s is up to date\n"+
				"next: replace other copies of it and the certificates of other users, "+
				"restart programs that read ca.crt only at startup, "+
				"and run `wherry cluster rotate-ca --finish`\n", file)
			return nil
		}),
	}
	cmd.Flags().BoolVar(&finish, "finish", false, "stop trusting the old CA")
	return cmd
}

// newKeyAndCSR returns a new private key (PEM) and a certificate request for it (DER).
func newKeyAndCSR() (key, csr []byte, err error) {
	signer, err := pki.NewKey()
	if err != nil {
		return nil, nil, err
	}
	if key, err = pki.EncodeKey(signer); err != nil {
		return nil, nil, err
	}
	csr, err = pki.NewCSR(signer, "", nil, nil)
	return key, csr, err
}

// renewKubeconfig writes the CAs and the user's new key and certificate to the current kubeconfig and returns its
// path. It also updates the other entries for the same cluster.
func (c *clusterCommands) renewKubeconfig(r *wherryv1.RotateCAResponse, key []byte) (string, error) {
	if cert := r.GetCertificate(); len(cert) > 0 { // the kubeconfig may have the only copy of the present key
		if _, err := certparse.KeyPair(pki.EncodeCertificate(cert), key); err != nil {
			return "", fmt.Errorf("the member has not certified the new key (%w): upgrade the cluster, and repeat the command", err)
		}
	}
	loader := c.flags.ToRawKubeConfigLoader()
	config, err := loader.RawConfig()
	if err != nil {
		return "", err
	}
	name := cmp.Or(*c.flags.Context, config.CurrentContext)
	at, ok := config.Contexts[name]
	if !ok {
		return "", fmt.Errorf("it has no context %q", name)
	}
	cluster := config.Clusters[cmp.Or(*c.flags.ClusterName, at.Cluster)]
	user := config.AuthInfos[cmp.Or(*c.flags.AuthInfoName, at.AuthInfo)]
	if cluster == nil || user == nil {
		return "", fmt.Errorf("its context %q names a cluster or user that it does not have", name)
	}
	former := cluster.CertificateAuthorityData
	for _, entry := range config.Clusters {
		sameCA := len(former) > 0 && bytes.Equal(entry.CertificateAuthorityData, former)
		if entry == cluster || sameCA {
			entry.CertificateAuthority = ""
			entry.CertificateAuthorityData = r.GetTrusted()
		}
	}
	if len(r.GetCertificate()) > 0 {
		if len(user.ClientKeyData) == 0 { // the file has had no key, so others may be able to read it
			if err := os.Chmod(user.LocationOfOrigin, 0o600); err != nil {
				return "", err
			}
		}
		user.ClientKey = ""
		user.ClientKeyData = key
		user.ClientCertificate = ""
		user.ClientCertificateData = pki.EncodeCertificate(r.GetCertificate())
	}
	return cluster.LocationOfOrigin, clientcmd.ModifyConfig(loader.ConfigAccess(), config, false)
}
