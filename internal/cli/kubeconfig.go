package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"

	"github.com/spf13/cobra"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
)

// memberTLSName is a DNS name in the certificate of every controld.
const memberTLSName = "kubernetes"

// fetchKubeconfig is the shell command that copies a member's kubeconfig. If it fails, the former copy stays.
const fetchKubeconfig = "(umask 077; ssh root@MEMBER wherry --kubeconfig " + AdminKubeconfig +
	" cluster kubeconfig >~/.kube/new && mv ~/.kube/new ~/.kube/config)"

func (c *command) kubeconfig(address *string) *cobra.Command {
	return &cobra.Command{
		Use: "kubeconfig", Short: "Print a kubeconfig for other machines", Args: cobra.NoArgs,
		Long: "Print a kubeconfig for other machines, with the current user. It has a cluster and a context for each controld: " +
			"wherry selects one that is reachable, kubectl uses the current context or that of --context.",
		Example: "  # Use the cluster from here\n  " + fetchKubeconfig + "\n" +
			"  # c1 is down\n  kubectl --context wherry-c2 get nodes",
		RunE: run(func(ctx context.Context, _ []string) error {
			config, err := c.flags.ToRESTConfig()
			if err != nil {
				return err
			}
			conn, err := c.connect(*address)
			if err != nil {
				return err
			}
			defer conn.Close()
			m, err := wherryv1.NewClusterClient(conn).Members(ctx, &wherryv1.MembersRequest{})
			if err != nil {
				return err
			}
			out, err := kubeconfigFor(config, m.GetMembers())
			if err != nil {
				return err
			}
			_, err = c.Out.Write(out)
			return err
		}),
	}
}

// kubeconfigFor returns a kubeconfig for the user of config. It has a context for every member; the
// current context is a reachable member's.
func kubeconfigFor(config *rest.Config, members []*wherryv1.Member) ([]byte, error) {
	if err := rest.LoadTLSFiles(config); err != nil {
		return nil, fmt.Errorf("read the files that the kubeconfig refers to: %w", err)
	}
	u, err := url.Parse(config.Host)
	if err != nil {
		return nil, fmt.Errorf("the kubeconfig's server: %w", err)
	}
	out := clientcmdapi.NewConfig()
	out.AuthInfos["admin"] = &clientcmdapi.AuthInfo{ClientCertificateData: config.CertData, ClientKeyData: config.KeyData,
		Token: config.BearerToken}
	for _, m := range members {
		host, _, err := net.SplitHostPort(m.GetAddress())
		if err != nil {
			return nil, fmt.Errorf("address of controld %s: %w", m.GetName(), err)
		}
		name := "wherry-" + m.GetName()
		out.Clusters[name] = &clientcmdapi.Cluster{
			Server: "https://" + net.JoinHostPort(host, cmp.Or(u.Port(), "443")), TLSServerName: memberTLSName,
			CertificateAuthorityData: config.CAData,
		}
		out.Contexts[name] = &clientcmdapi.Context{Cluster: name, AuthInfo: "admin"}
		if m.GetReachable() && (out.CurrentContext == "" || m.GetLeader()) {
			out.CurrentContext = name
		}
	}
	if out.CurrentContext == "" {
		return nil, errors.New("no controld is reachable")
	}
	return clientcmd.Write(*out)
}
