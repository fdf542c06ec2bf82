package deploy

import (
	"context"
	"encoding/json"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/wherry-project/wherry/internal/cli/compose/traefik"
	"github.com/wherry-project/wherry/internal/cli/compose/translate"
)

// readOffers returns what the projects outside a namespace offer to Traefik's routers. A middleware decides who is admitted, so
// the Secret counts only in a namespace that an administrator has made a project's.
func readOffers(ctx context.Context, kube kubernetes.Interface, own string, out *printer) ([]traefik.Offer, error) {
	all, err := records(ctx, kube, metav1.NamespaceAll)
	if err != nil {
		return nil, err
	}
	var offers []traefik.Offer
	for _, other := range all {
		secret, err := optional(kube.CoreV1().Secrets(other.namespace).Get(ctx, translate.OfferSecret, metav1.GetOptions{}))
		if err != nil {
			return nil, err
		}
		if secret == nil || other.namespace == own {
			continue
		}
		offer := traefik.Offer{Project: other.Project}
		if err := json.Unmarshal(secret.Data[translate.OfferKey], &offer); err != nil {
			out.warn("the middlewares of project %q are left out: %v; run `wherry compose up` for that project", other.Project, err)
			continue
		}
		offers = append(offers, offer)
	}
	return offers, nil
}
