package client

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
)

// adminKubeconfig exists on every member.
const adminKubeconfig = "/etc/wherry/admin.kubeconfig"

// Cluster is an entry of a kubeconfig's list of clusters.
type Cluster struct {
	// Server is the URL of the Kubernetes API.
	Server string
	// TLSServerName is the name by which the server is verified, if that is not the URL's host.
	TLSServerName string
	// CA has the certificate authority's data, or else the path of its file.
	CA string
}

// Servers returns c's server, and then those of the entries that are other members of the same cluster: they have c's
// certificate authority and c's tls-server-name. `wherry cluster kubeconfig` writes such an entry for each member.
func (c Cluster) Servers(entries []Cluster) []string {
	servers := []string{c.Server}
	if c.TLSServerName == "" {
		return servers // no other server can replace a server that is verified by its own name
	}
	for _, other := range entries {
		if other.CA == c.CA && other.TLSServerName == c.TLSServerName && !slices.Contains(servers, other.Server) {
			servers = append(servers, other.Server)
		}
	}
	return servers
}

// kubeconfig is the result of merging files.
type kubeconfig struct {
	currentContext string
	contexts       map[string]contextEntry
	clusters       map[string]clusterEntry
	users          map[string]userEntry
}

type contextEntry struct{ Cluster, User string }

type clusterEntry struct {
	Server        string
	TLSServerName string         `yaml:"tls-server-name"`
	CAData        string         `yaml:"certificate-authority-data"`
	CAFile        string         `yaml:"certificate-authority"`
	Other         map[string]any `yaml:",inline"`
}

func (c clusterEntry) cluster() Cluster {
	return Cluster{Server: c.Server, TLSServerName: c.TLSServerName, CA: cmp.Or(c.CAData, c.CAFile)}
}

type userEntry struct {
	CertificateData string `yaml:"client-certificate-data"`
	CertificateFile string `yaml:"client-certificate"`
	KeyData         string `yaml:"client-key-data"`
	KeyFile         string `yaml:"client-key"`
	Token           string
	TokenFile       string         `yaml:"tokenFile"`
	Other           map[string]any `yaml:",inline"`
}

// load reads the kubeconfig at path or, if path is empty, at the default paths.
func load(path string) (*kubeconfig, error) {
	k := &kubeconfig{contexts: map[string]contextEntry{}, clusters: map[string]clusterEntry{}, users: map[string]userEntry{}}
	if path != "" {
		return k, k.merge(path)
	}
	paths := filepath.SplitList(os.Getenv("KUBECONFIG"))
	mergeAll := len(paths) > 0
	if !mergeAll {
		if home, err := os.UserHomeDir(); err == nil {
			paths = append(paths, filepath.Join(home, ".kube", "config"))
		}
		paths = append(paths, adminKubeconfig)
	}
	found := false
	for _, path := range paths {
		err := k.merge(path)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil || !mergeAll {
			return k, err
		}
		found = true
	}
	if !found {
		return nil, fmt.Errorf("%s: %w; save the output of `wherry cluster kubeconfig` there", strings.Join(paths, ", "), fs.ErrNotExist)
	}
	return k, nil
}

// merge adds a file. As with kubectl, the first file that has an entry wins, and paths are relative to their file.
func (k *kubeconfig) merge(path string) error {
	path, err := filepath.Abs(cmp.Or(path, os.DevNull)) // $KUBECONFIG may have an empty element
	if err != nil {
		return err
	}
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	var file struct {
		CurrentContext            string `yaml:"current-context"`
		Contexts, Clusters, Users []struct {
			Name    string
			Context contextEntry
			Cluster clusterEntry
			User    userEntry
		}
	}
	if err := yaml.Unmarshal(text, &file); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	dir := filepath.Dir(path)
	k.currentContext = cmp.Or(k.currentContext, file.CurrentContext)
	for _, e := range file.Contexts {
		addNew(k.contexts, e.Name, e.Context)
	}
	for _, e := range file.Clusters {
		makeAbsolute(dir, &e.Cluster.CAFile)
		addNew(k.clusters, e.Name, e.Cluster)
	}
	for _, e := range file.Users {
		makeAbsolute(dir, &e.User.CertificateFile, &e.User.KeyFile, &e.User.TokenFile)
		addNew(k.users, e.Name, e.User)
	}
	return nil
}

func addNew[T any](entries map[string]T, name string, entry T) {
	if _, ok := entries[name]; !ok {
		entries[name] = entry
	}
}

func makeAbsolute(dir string, paths ...*string) {
	for _, path := range paths {
		if *path != "" && !filepath.IsAbs(*path) {
			*path = filepath.Join(dir, *path)
		}
	}
}

// current returns the members' addresses and the credentials of the current context.
func (k *kubeconfig) current() ([]string, []grpc.DialOption, error) {
	context, ok := k.contexts[k.currentContext]
	if !ok {
		return nil, nil, fmt.Errorf("current-context %q names no context; choose one with `wherry config use-context`", k.currentContext)
	}
	cluster, ok := k.clusters[context.Cluster]
	if !ok {
		return nil, nil, fmt.Errorf("context %q: there is no cluster %q", k.currentContext, context.Cluster)
	}
	user, ok := k.users[context.User]
	if !ok && context.User != "" {
		return nil, nil, fmt.Errorf("context %q: there is no user %q", k.currentContext, context.User)
	}
	if err := checkSupported(cluster, user); err != nil {
		return nil, nil, fmt.Errorf("context %q: %w", k.currentContext, err)
	}
	config, err := tlsConfig(cluster, user)
	if err != nil {
		return nil, nil, fmt.Errorf("context %q: %w", k.currentContext, err)
	}
	options := []grpc.DialOption{grpc.WithTransportCredentials(credentials.NewTLS(config))}
	if user.Token != "" || user.TokenFile != "" {
		options = append(options, grpc.WithPerRPCCredentials(bearer{token: user.Token, file: user.TokenFile}))
	}
	addresses, err := k.addresses(cluster)
	return addresses, options, err
}

func (k *kubeconfig) addresses(current clusterEntry) ([]string, error) {
	var entries []Cluster
	for _, name := range slices.Sorted(maps.Keys(k.clusters)) {
		entries = append(entries, k.clusters[name].cluster())
	}
	return Addresses(current.cluster().Servers(entries))
}

// checkSupported refuses the settings that Dial cannot follow. If it ignored them, calls could have
// another user's rights, or take another route.
func checkSupported(cluster clusterEntry, user userEntry) error {
	const unsupported = "exec auth-provider username password as as-uid as-groups as-user-extra proxy-url insecure-skip-tls-verify"
	for key := range strings.FieldsSeq(unsupported) {
		if isSet(cluster.Other[key]) || isSet(user.Other[key]) {
			return fmt.Errorf("%s: %w; use a context with a client certificate or a token, or pass your own options to client.DialMembers",
				key, errors.ErrUnsupported)
		}
	}
	return nil
}

func isSet(value any) bool { return value != nil && value != false && value != "" }
