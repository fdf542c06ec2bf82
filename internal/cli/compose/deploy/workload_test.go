package deploy

import (
	"fmt"
	"testing"

	"github.com/wherry-project/wherry/internal/api/projects"
)

func TestForgedServiceNameIsRefused(t *testing.T) {
	for name, valid := range map[string]bool{"_My.db-1": true, "db;touch marker": false, "$(id)": false, "db\n": false, "": false} {
		o := &object{}
		o.SetAnnotations(map[string]string{projects.ServicesAnnotation: fmt.Sprintf(`{"services": [{"name": %q}]}`, name)})
		if _, err := parseWorkload(o); (err == nil) != valid {
			t.Errorf("service %q: got the error %v, want valid = %v", name, err, valid)
		}
	}
}
