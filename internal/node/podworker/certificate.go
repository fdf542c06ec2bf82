package podworker

import (
	"context"
	"encoding/pem"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	certificatesv1 "k8s.io/api/certificates/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/volumes"
)

// Certificates provides the trust bundles and the pods' own certificates.
type Certificates interface {
	// Bundle returns a ClusterTrustBundle, or false if it is missing. Bundles returns the bundles of a
	// signer.
	Bundle(name string) (*certificatesv1.ClusterTrustBundle, bool)
	Bundles(signer string) []*certificatesv1.ClusterTrustBundle
	// Certificate returns the key and the chain (PEM) for a source of a projected volume; source identifies
	// it within the pod. Without a chain, the error says why the pod waits. With a chain, the error says
	// why the certificate has not been renewed.
	Certificate(
		ctx context.Context, pod *corev1.Pod, source string, want *corev1.PodCertificateProjection,
	) (key, chain string, err error)
}

var errNoCertificates = errors.New("this node cannot provide certificates")

// bundleFile adds the certificates of the selected bundles, without duplicates and in an order that depends
// only on them.
func (j projector) bundleFile(f *volumes.Files, p *corev1.ClusterTrustBundleProjection, all *int32) error {
	bundles, err := j.selectBundles(p)
	if err != nil {
		return err
	}
	anchors := map[string]bool{}
	for _, b := range bundles {
		for _, block := range pemBlocks(b.Spec.TrustBundle) {
			anchors[block] = true
		}
	}
	j.addCredential(f, p.Path, strings.Join(slices.Sorted(maps.Keys(anchors)), ""), all)
	return nil
}

func (j projector) selectBundles(
	p *corev1.ClusterTrustBundleProjection,
) ([]*certificatesv1.ClusterTrustBundle, error) {
	if j.certificates == nil {
		return nil, errNoCertificates
	}
	if p.Name != nil {
		if b, ok := j.certificates.Bundle(*p.Name); ok {
			return []*certificatesv1.ClusterTrustBundle{b}, nil
		}
		return nil, unless(p.Optional, fmt.Errorf("ClusterTrustBundle %q not found", *p.Name))
	}
	selector, err := metav1.LabelSelectorAsSelector(p.LabelSelector)
	if err != nil {
		return nil, err
	}
	signer := ptr.Deref(p.SignerName, "")
	bundles := slices.DeleteFunc(j.certificates.Bundles(signer),
		func(b *certificatesv1.ClusterTrustBundle) bool {
			return !selector.Matches(labels.Set(b.Labels))
		})
	if len(bundles) == 0 {
		return nil, unless(p.Optional,
			fmt.Errorf("no ClusterTrustBundle of the signer %q matches the labelSelector; {} selects all its bundles", signer))
	}
	return bundles, nil
}

// pemBlocks returns the blocks in a text, each in PEM format without headers.
func pemBlocks(text string) (all []string) {
	for block, rest := pem.Decode([]byte(text)); block != nil; block, rest = pem.Decode(rest) {
		all = append(all, string(pem.EncodeToMemory(&pem.Block{Type: block.Type, Bytes: block.Bytes})))
	}
	return all
}

// certificateFiles adds the pod's key and certificate.
func (j projector) certificateFiles(
	ctx context.Context, f *volumes.Files, source string, p *corev1.PodCertificateProjection, all *int32,
) error {
	if j.certificates == nil {
		return errNoCertificates
	}
	key, chain, err := j.certificates.Certificate(ctx, j.pod, source, p)
	if chain == "" {
		return err
	} else if err != nil {
		j.event(corev1.EventTypeWarning, "CertificateNotRenewed", err.Error())
	}
	chain = strings.Join(pemBlocks(chain), "")
	for path, text := range map[string]string{
		p.CredentialBundlePath: key + chain,
		p.KeyPath:              key,
		p.CertificateChainPath: chain,
	} {
		if path != "" {
			j.addCredential(f, path, text, all)
		}
	}
	return nil
}
