// Package composeinit shortens the start of `wherry compose`. Like package startup, it acts when it is imported. It is no part of
// that package, which its imports would delay.
package composeinit

import (
	"encoding/json"

	"github.com/compose-spec/compose-go/v2/types"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"

	"github.com/wherry-project/wherry/internal/cli/startup"
)

func init() {
	if startup.RunsCompose() {
		dropUnusedGroups()
		go analyzeTypes() // the other processors are idle until main begins
	}
}

// analyzeTypes fills the cache in which package json describes each type that it encodes or decodes.
func analyzeTypes() {
	_, _ = json.Marshal([]any{
		&appsv1.Deployment{}, &corev1.Service{}, &corev1.Secret{}, &networkingv1.NetworkPolicy{}, &networkingv1.Ingress{}, types.Project{},
	})
}
