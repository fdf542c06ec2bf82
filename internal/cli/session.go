package cli

import (
	"fmt"
	"sync"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericclioptions"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	utilcompletion "k8s.io/kubectl/pkg/util/completion"
)

// session is the way to the cluster that the kubeconfig and kubectl's flags select. All commands share it.
type session struct {
	*console
	flags  *genericclioptions.ConfigFlags
	places places

	warned  sync.Once // of the certificate's expiry
	reached sync.Once
	server  string // the reachable server, set by reached
}

// newSession returns a session that adjusts every client configuration that flags produce, also kubectl's.
func newSession(c *console, flags *genericclioptions.ConfigFlags) *session {
	s := &session{console: c, places: defaultPlaces()}
	s.flags = flags.WithWrapConfigFn(s.reach)
	return s
}

// kubeClient returns a client without a rate limit, since listing routes reads many Secrets one by one.
func (s *session) kubeClient() (kubernetes.Interface, error) {
	config, err := s.flags.ToRESTConfig()
	if err != nil {
		return nil, err
	}
	config = rest.CopyConfig(config)
	config.QPS = -1
	return kubernetes.NewForConfig(config)
}

// loadedConfig returns the client's configuration with the contents of the files that it names.
func (s *session) loadedConfig() (*rest.Config, error) {
	config, err := s.flags.ToRESTConfig()
	if err != nil {
		return nil, err
	}
	if err := rest.LoadTLSFiles(config); err != nil {
		return nil, fmt.Errorf("read the files that the kubeconfig refers to: %w", err)
	}
	return config, nil
}

// complete returns a function that completes the names of claims and nodes. kinds has the resource for each
// argument; "" stands for a file.
func (s *session) complete(kinds ...string) func(*cobra.Command, []string, string) ([]string, cobra.ShellCompDirective) {
	return func(cmd *cobra.Command, args []string, text string) ([]string, cobra.ShellCompDirective) {
		if len(args) >= len(kinds) {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		if kinds[len(args)] == "" {
			return nil, cobra.ShellCompDirectiveDefault
		}
		return utilcompletion.ResourceNameCompletionFunc(cmdutil.NewFactory(s.flags), kinds[len(args)])(cmd, nil, text)
	}
}

// dynamicClient returns a client for objects of any kind, without a rate limit.
func dynamicClient(flags *genericclioptions.ConfigFlags) (dynamic.Interface, error) {
	config, err := flags.ToRESTConfig()
	if err != nil {
		return nil, err
	}
	config = rest.CopyConfig(config)
	config.QPS = -1
	return dynamic.NewForConfig(config)
}
