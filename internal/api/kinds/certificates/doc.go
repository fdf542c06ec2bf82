// Package certificates holds the kinds of the API group certificates.k8s.io.
package certificates
