package bootstrap

import (
	"fmt"

	"sigs.k8s.io/yaml"
)

// kubeconfig contains the fields of a kubeconfig file that Wherry writes.
type kubeconfig struct {
	APIVersion     string               `json:"apiVersion"`
	Kind           string               `json:"kind"`
	CurrentContext string               `json:"current-context"`
	Clusters       []named[clusterPart] `json:"clusters"`
	Users          []named[userPart]    `json:"users"`
	Contexts       []named[contextPart] `json:"contexts"`
}

// named is an entry of one of the lists in a kubeconfig; only one of its parts is set.
type named[T any] struct {
	Name    string `json:"name"`
	Cluster *T     `json:"cluster,omitempty"`
	User    *T     `json:"user,omitempty"`
	Context *T     `json:"context,omitempty"`
}

type clusterPart struct {
	Server  string `json:"server"`
	TLSName string `json:"tls-server-name"`
	CA      []byte `json:"certificate-authority-data"`
}

type userPart struct {
	Certificate []byte `json:"client-certificate-data"`
	Key         []byte `json:"client-key-data"`
}

type contextPart struct {
	Cluster string `json:"cluster"`
	User    string `json:"user"`
}

// TLSName is a DNS name in the certificate of every controld and in no other
// certificate. A kubeconfig that verifies servers by this name keeps working when their
// addresses change.
const TLSName = "kubernetes"

// Server is an entry in a kubeconfig's list of clusters: one URL of the API.
type Server struct{ Name, URL string }

// Kubeconfig returns a kubeconfig file for a user. It has a context for each server;
// the first one is current. ca, cert and key are PEM.
func Kubeconfig(servers []Server, user string, ca, cert, key []byte) ([]byte, error) {
	c := kubeconfig{
		APIVersion: "v1", Kind: "Config", CurrentContext: user + "@" + servers[0].Name,
		Users: []named[userPart]{{Name: user, User: &userPart{Certificate: cert, Key: key}}},
	}
	for _, s := range servers {
		c.Clusters = append(c.Clusters, named[clusterPart]{Name: s.Name, Cluster: &clusterPart{Server: s.URL, TLSName: TLSName, CA: ca}})
		c.Contexts = append(c.Contexts, named[contextPart]{Name: user + "@" + s.Name, Context: &contextPart{Cluster: s.Name, User: user}})
	}
	b, err := yaml.Marshal(c)
	if err != nil {
		return nil, fmt.Errorf("encode the kubeconfig: %w", err)
	}
	return b, nil
}
