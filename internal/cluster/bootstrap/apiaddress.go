package bootstrap

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"

	"sigs.k8s.io/yaml"

	"github.com/wherry-project/wherry/internal/pki"
)

// APIAddressCluster is the name of the kubeconfig's cluster whose server is the setting api-address.
const APIAddressCluster = "api-address"

// UseAPIAddress makes the first context of the file use the server url, or the first of Servers again if url is empty.
// The other servers stay in the file, so that wherry can still use them. A file that lacks the context stays as it is.
func (a Admin) UseAPIAddress(url string) error {
	text, err := os.ReadFile(a.File)
	if err != nil {
		return err
	}
	var file map[string]any // preserves the fields that kubeconfig lacks
	if err := yaml.Unmarshal(text, &file); err != nil {
		return errors.New(a.File + " is not a kubeconfig") // err may quote a key
	}
	usual := a.Servers[0].Name
	clusters, _ := file["clusters"].([]any)
	contexts, _ := file["contexts"].([]any)
	_, context := entry(contexts, "context", pki.AdminUser+"@"+usual)
	_, template := entry(clusters, "cluster", usual)
	i, present := entry(clusters, "cluster", APIAddressCluster)
	if server, _ := present["server"].(string); server == url || context == nil || template == nil {
		return nil
	}
	if present != nil {
		clusters = slices.Delete(clusters, i, i+1)
	}
	context["cluster"] = usual
	if url != "" {
		added := maps.Clone(template)
		added["server"] = url
		context["cluster"] = APIAddressCluster
		clusters = append(clusters, map[string]any{"name": APIAddressCluster, "cluster": added})
	}
	file["clusters"] = clusters
	if text, err = yaml.Marshal(file); err != nil {
		return fmt.Errorf("encode the kubeconfig: %w", err)
	}
	return rewrite(a.File, text)
}

// entry returns the index and the given part of a named entry in a kubeconfig's list, or nil.
func entry(list []any, part, name string) (int, map[string]any) {
	for i, item := range list {
		if m, ok := item.(map[string]any); ok && m["name"] == name {
			found, _ := m[part].(map[string]any)
			return i, found
		}
	}
	return 0, nil
}
