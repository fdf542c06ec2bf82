package htpasswd

import (
	"bytes"
	"crypto/md5"
	"crypto/sha1"
	"crypto/subtle"
	"encoding/base64"
	"slices"
	"strings"

	"golang.org/x/crypto/bcrypt"
)

// maxCost is the highest cost of bcrypt that is computed. It takes about a second.
const maxCost = 14

const apr1Prefix = "$apr1$"

// matches reports whether hash is the hash of password. An unsupported hash matches no password.
func matches(hash, password string) bool {
	var computed string
	switch {
	case strings.HasPrefix(hash, "{SHA}"):
		sum := sha1.Sum([]byte(password))
		computed = "{SHA}" + base64.StdEncoding.EncodeToString(sum[:])
	case strings.HasPrefix(hash, apr1Prefix):
		salt, _, _ := strings.Cut(hash[len(apr1Prefix):], "$")
		computed = apr1([]byte(password), []byte(salt[:min(len(salt), 8)]))
	default:
		cost, err := bcrypt.Cost([]byte(hash))
		return err == nil && cost <= maxCost && bcrypt.CompareHashAndPassword([]byte(hash), []byte(password)) == nil
	}
	return subtle.ConstantTimeCompare([]byte(computed), []byte(hash)) == 1
}

// apr1 computes Apache's variant of MD5-crypt.
func apr1(password, salt []byte) string {
	sum := md5.Sum(slices.Concat(password, salt, password))
	input := slices.Concat(password, []byte(apr1Prefix), salt, bytes.Repeat(sum[:], len(password)/md5.Size+1)[:len(password)])
	for bits := len(password); bits > 0; bits >>= 1 {
		input = append(input, [2]byte{password[0], 0}[bits&1])
	}
	sum = md5.Sum(input)
	for round := range 1000 {
		first := sum[:]
		last := password
		if round%2 == 1 {
			first, last = last, first
		}
		input = append(input[:0], first...)
		if round%3 != 0 {
			input = append(input, salt...)
		}
		if round%7 != 0 {
			input = append(input, password...)
		}
		sum = md5.Sum(append(input, last...))
	}

	// The bytes are shuffled, and written as a little-endian number in base 64.
	const digits = "./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"
	out := slices.Concat([]byte(apr1Prefix), salt, []byte("$"))
	var pending, bits uint
	for _, i := range [md5.Size]int{12, 6, 0, 13, 7, 1, 14, 8, 2, 15, 9, 3, 5, 10, 4, 11} {
		pending |= uint(sum[i]) << bits
		for bits += 8; bits >= 6; pending, bits = pending>>6, bits-6 {
			out = append(out, digits[pending&63])
		}
	}
	return string(append(out, digits[pending]))
}
