package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"

	"github.com/spf13/cobra"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	typedcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"github.com/wherry-project/wherry/client/wherryv1"
)

// memberTLSName is a DNS name in the certificate of every controld.
const memberTLSName = "kubernetes"

// fetchKubeconfig is the shell command that copies a member's kubeconfig. If it fails, the former copy stays.
const fetchKubeconfig = "(umask 077; ssh root@MEMBER wherry --kubeconfig " + AdminKubeconfig +
	" cluster kubeconfig >~/.kube/new && mv ~/.kube/new ~/.kube/config)"

func (c *clusterCommands) kubeconfig() *cobra.Command {
	return &cobra.Command{
		Use:   "kubeconfig",
		Short: "Print a kubeconfig for other machines",
		Args:  cobra.NoArgs,
		Long: "Print a kubeconfig for other machines, with the current user. It has a cluster and a " +
			"context for each member: wherry selects one that is reachable, kubectl uses the current " +
			"context or that of --context. With the cluster setting api-address, the current context uses " +
			"that address, so that kubectl survives the loss of a member.",
		Example: "  # Use the cluster from here\n  " + fetchKubeconfig + "\n" +
			"  # c1 is down\n  kubectl --context wherry-c2 get nodes",
		RunE: c.connected(func(ctx context.Context, client wherryv1.ClusterClient, _ []string) error {
			config, err := c.loadedConfig()
			if err != nil {
				return err
			}
			out, err := c.kubeconfigOf(ctx, client, "admin", &clientcmdapi.AuthInfo{
				ClientCertificateData: config.CertData,
				ClientKeyData:         config.KeyData,
				Token:                 config.BearerToken,
			})
			if err != nil {
				return err
			}
			return c.printKubeconfig(out)
		}),
	}
}

// kubeconfigOf returns a kubeconfig for this cluster with the given user.
func (c *clusterService) kubeconfigOf(
	ctx context.Context, client wherryv1.ClusterClient, user string, credentials *clientcmdapi.AuthInfo,
) (*clientcmdapi.Config, error) {
	config, err := c.loadedConfig()
	if err != nil {
		return nil, err
	}
	m, err := client.ListMembers(ctx, &wherryv1.ListMembersRequest{})
	if err != nil {
		return nil, err
	}
	shared, err := apiAddress(ctx, config)
	if err != nil {
		fmt.Fprintf(c.ErrOut,
			"Warning: the kubeconfig names only the members, not the setting api-address: %v\n", err)
	}
	out, err := kubeconfigFor(config, user, m.GetMembers(), shared)
	if err != nil {
		return nil, err
	}
	out.AuthInfos[user] = credentials
	return out, nil
}

// apiAddress returns the cluster's setting api-address, or "".
func apiAddress(ctx context.Context, config *rest.Config) (string, error) {
	core, err := typedcorev1.NewForConfig(config)
	if err != nil {
		return "", err
	}
	m, err := core.ConfigMaps(metav1.NamespaceSystem).Get(ctx, "wherry", metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return "", nil
	} else if err != nil {
		return "", fmt.Errorf("read the cluster's settings: %w", err)
	}
	return m.Data["api-address"], nil
}

// kubeconfigFor returns a kubeconfig without credentials. It has a context for every member. The current
// context uses the shared address if there is one, and otherwise a reachable member.
func kubeconfigFor(
	config *rest.Config, user string, members []*wherryv1.Member, shared string,
) (*clientcmdapi.Config, error) {
	u, err := url.Parse(config.Host)
	if err != nil {
		return nil, fmt.Errorf("the kubeconfig's server: %w", err)
	}
	out := clientcmdapi.NewConfig()
	add := func(name, host string) {
		out.Clusters[name] = &clientcmdapi.Cluster{
			Server:                   "https://" + net.JoinHostPort(host, cmp.Or(u.Port(), "443")),
			TLSServerName:            memberTLSName,
			CertificateAuthorityData: config.CAData,
		}
		out.Contexts[name] = &clientcmdapi.Context{Cluster: name, AuthInfo: user}
	}
	for _, m := range members {
		host, _, err := net.SplitHostPort(m.GetAddress())
		if err != nil {
			return nil, fmt.Errorf("address of member %s: %w", m.GetName(), err)
		}
		name := "wherry-" + m.GetName()
		add(name, host)
		preferred := out.CurrentContext == "" || m.GetLeader()
		if m.GetReachable() && preferred {
			out.CurrentContext = name
		}
	}
	if out.CurrentContext == "" {
		return nil, errors.New("no member is reachable")
	}
	if shared != "" {
		out.CurrentContext = "wherry"
		add(out.CurrentContext, shared)
	}
	return out, nil
}

func (c *console) printKubeconfig(config *clientcmdapi.Config) error {
	text, err := clientcmd.Write(*config)
	if err != nil {
		return err
	}
	_, err = c.Out.Write(text)
	return err
}
