package cli

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/routing"
)

// ingressCommands holds what the commands below `wherry ingress` share.
type ingressCommands struct{ *session }

func ingressCommand(s *session) *cobra.Command {
	c := &ingressCommands{session: s}
	root := &cobra.Command{
		Use:     "ingress",
		Short:   "Show what Ingresses and Gateways serve; install the Gateway API",
		Example: "  wherry ingress list -A\n  wherry ingress ca > wherry-ingress-ca.crt\n  wherry ingress install-gateway-api",
	}
	root.AddCommand(c.list(), c.ca(), c.install())
	return root
}

func (c *ingressCommands) ca() *cobra.Command {
	return &cobra.Command{
		Use:   "ca",
		Short: "Print the root certificate of the ingress CA",
		Long: "Print the root certificate of the ingress CA, in PEM.\n\n" +
			"Install it on the devices that visit hosts in the domains of the cluster's setting " +
			"ingress-ca-domains.",
		Args:              cobra.NoArgs,
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: run(func(ctx context.Context, _ []string) error {
			kube, err := c.kubeClient()
			if err != nil {
				return err
			}
			secret, err := kube.CoreV1().Secrets(routing.Namespace).Get(ctx, routing.CASecret, metav1.GetOptions{})
			switch {
			case apierrors.IsNotFound(err):
				return errors.New("the ingress CA does not exist yet: it is created a few seconds after an Ingress with the " +
					`annotation wherry.dev/certificates: "true" lists a host such as app.home.arpa in spec.tls, ` +
					"or a Gateway's listener for such a host has that option in tls.options (see the setting ingress-ca-domains)")
			case apierrors.IsForbidden(err):
				return fmt.Errorf("ask an administrator for the output of `wherry ingress ca`: "+
					"you may not read the Secret %s/%s", routing.Namespace, routing.CASecret)
			case err != nil:
				return err
			case len(secret.Data[corev1.TLSCertKey]) == 0:
				return fmt.Errorf("the Secret %s/%s has no %s",
					routing.Namespace, routing.CASecret, corev1.TLSCertKey)
			}
			_, err = c.Out.Write(secret.Data[corev1.TLSCertKey])
			return err
		}),
	}
}
