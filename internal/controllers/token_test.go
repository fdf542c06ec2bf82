package controllers_test

import (
	"encoding/base64"
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/testkit"
)

const tokenSecret = `{metadata: {name: %s, namespace: default, annotations: {kubernetes.io/service-account.name: %s}}, type: ` +
	`kubernetes.io/service-account-token}`

// filled waits until a Secret has a token, and returns it.
func filled(c *cluster, name string) string {
	c.t.Helper()
	token := ""
	testkit.Eventually(c.t, patience, func() error {
		s, err := get[*corev1.Secret](c, "secrets", "default", name)
		if err != nil {
			return err
		}
		token = string(s.Data["token"])
		if token == "" {
			return fmt.Errorf("%s holds %v", name, s.Data)
		}
		return nil
	})
	return token
}

// TestTokenSecrets checks that a token Secret is filled in, that its token
// authenticates the account, and that the token is invalid once the Secret or
// the account is deleted.
func TestTokenSecrets(t *testing.T) {
	testkit.Leaks(t)
	c := newCluster(t, nil)
	account := c.make(&corev1.ServiceAccount{}, `{metadata: {name: app, namespace: default}, secrets: [{name: kept}, {name: robot}]}`)
	c.make(&corev1.Secret{}, fmt.Sprintf(tokenSecret, "robot", "app"))
	token := filled(c, "robot")
	s := must(get[*corev1.Secret](c, "secrets", "default", "robot"))
	if string(s.Data["ca.crt"]) != "the certificate" || string(s.Data["namespace"]) != "default" ||
		s.Annotations[corev1.ServiceAccountUIDKey] != string(account.GetUID()) || len(s.Data) != 3 {
		t.Errorf("it holds %q, %v", s.Data, s.Annotations)
	}
	u, err := c.tokens.User(t.Context(), token)
	if err != nil || u.Name != "system:serviceaccount:default:app" || u.UID != string(account.GetUID()) ||
		strings.Join(u.Groups, " ") != "system:serviceaccounts system:serviceaccounts:default" {
		t.Errorf("the token is %+v, %v", u, err)
	}
	if _, meant, err := c.tokens.Review(t.Context(), token, []string{"vault", "https://test"}); err != nil || len(meant) != 1 ||
		meant[0] != "https://test" {
		t.Errorf("meant for %v, %v", meant, err)
	}
	if _, _, err := c.tokens.Review(t.Context(), token, []string{"vault"}); err == nil {
		t.Error("the token was accepted for another audience")
	}
	payload, err := base64.RawURLEncoding.DecodeString(strings.Split(token, ".")[1])
	if want := `"kubernetes.io/serviceaccount/secret.name":"robot"`; err != nil || !strings.Contains(string(payload), want) ||
		strings.Contains(string(payload), `"exp"`) {
		t.Errorf("the token's payload is %s, %v", payload, err)
	}

	// Damaged data is repaired; the token is kept.
	change(c, "secrets", "default", "robot", func(s *corev1.Secret) { s.Data["ca.crt"], s.Data["more"] = []byte("x"), []byte("y") })
	testkit.Eventually(t, patience, func() error {
		s := must(get[*corev1.Secret](c, "secrets", "default", "robot"))
		if string(s.Data["ca.crt"]) != "the certificate" || string(s.Data["token"]) != token || string(s.Data["more"]) != "y" {
			return fmt.Errorf("it holds %q", s.Data)
		}
		return nil
	})
	// A token is invalid once the Secret no longer contains it.
	change(c, "secrets", "default", "robot", func(s *corev1.Secret) { delete(s.Data, "token") })
	renewed := filled(c, "robot")
	if _, err := c.tokens.User(t.Context(), token); err == nil || renewed == token {
		t.Errorf("the replaced token was accepted: %v", err)
	}
	if _, err := c.tokens.User(t.Context(), renewed); err != nil {
		t.Error(err)
	}
	// The same holds once the Secret is deleted. The account no longer lists it
	// then.
	remove := func(resource, name string) {
		t.Helper()
		if err := c.admin.Delete(t.Context(), api.Key{Resource: resource, Namespace: "default", Name: name},
			metav1.DeleteOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	remove("secrets", "robot")
	if _, err := c.tokens.User(t.Context(), renewed); err == nil {
		t.Error("the token of a deleted Secret was accepted")
	}
	testkit.Eventually(t, patience, func() error {
		if a := must(get[*corev1.ServiceAccount](c, "serviceaccounts", "default", "app")); len(a.Secrets) != 1 ||
			a.Secrets[0].Name != "kept" {
			return fmt.Errorf("the account names %v", a.Secrets)
		}
		return nil
	})
	// The Secrets are deleted with their account. Secrets for a missing account, or
	// for another account with the same name, are deleted too.
	c.make(&corev1.Secret{}, fmt.Sprintf(tokenSecret, "second", "app"))
	second := filled(c, "second")
	c.make(&corev1.Secret{}, fmt.Sprintf(tokenSecret, "nobody", "absent"))
	c.make(&corev1.Secret{}, strings.Replace(fmt.Sprintf(tokenSecret, "former", "app"), "{kubernetes.io",
		"{kubernetes.io/service-account.uid: another, kubernetes.io", 1))
	remove("serviceaccounts", "app")
	if _, err := c.tokens.User(t.Context(), second); err == nil {
		t.Error("the token of a deleted account was accepted")
	}
	c.make(&corev1.ServiceAccount{}, `{metadata: {name: app, namespace: default}}`)
	testkit.Eventually(t, patience, func() error {
		if left := list[*corev1.Secret](c, "secrets", "default"); len(left) > 0 {
			return fmt.Errorf("the Secret %s was not deleted", left[0].Name)
		}
		return nil
	})
}
