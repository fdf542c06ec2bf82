package cli

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"

	"k8s.io/client-go/rest"

	"github.com/wherry-project/wherry/internal/cli/compose/deploy"
	"github.com/wherry-project/wherry/internal/pki"
)

// thisHost identifies this machine by the certificate of its noded. It returns the zero value unless the kubeconfig's CA has issued it.
func (s *session) thisHost() (deploy.HostID, error) {
	config, err := s.flags.ToRESTConfig()
	if err != nil {
		return deploy.HostID{}, err
	}
	config = rest.CopyConfig(config)
	if err := rest.LoadTLSFiles(config); err != nil {
		return deploy.HostID{}, err
	}
	// Only root can read the second file, but it exists also while noded has not started.
	for _, file := range []string{"/run/wherry/" + pki.PublishedFile, "/var/lib/wherry/noded/pki/tls.crt"} {
		node, err := pki.NodeOf(file, config.CAData)
		if errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) || errors.Is(err, pki.ErrNotOurs) {
			continue
		}
		if err != nil {
			return deploy.HostID{}, fmt.Errorf("find out which node this machine is: %w", err)
		}
		boot, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
		return deploy.HostID{Node: node, BootID: strings.TrimSpace(string(boot))}, err
	}
	return deploy.HostID{}, nil
}
