package patch

import (
	"fmt"

	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/util/csaupgrade"

	"github.com/wherry-project/wherry/internal/api"
)

// clientSideManager is the field manager of `kubectl apply`.
const clientSideManager = "kubectl-client-side-apply"

// AdoptClientSide returns a copy of obj in which manager has applied the fields that kubectl's client-side apply has set.
func AdoptClientSide(obj api.Object, manager string) (api.Object, error) {
	adopted := obj.DeepCopyObject().(api.Object)
	adopted.SetManagedFields(readableOwners(adopted))
	if err := csaupgrade.UpgradeManagedFields(adopted, sets.New(clientSideManager), manager); err != nil {
		return nil, fmt.Errorf("take over the fields of %s: %w", clientSideManager, err)
	}
	return adopted, nil
}
