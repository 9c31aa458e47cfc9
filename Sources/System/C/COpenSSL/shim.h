#pragma once
#include <openssl/bn.h>
#include <openssl/core_names.h>
#include <openssl/crypto.h>
#include <openssl/ec.h>
#include <openssl/err.h>
#include <openssl/evp.h>
#include <openssl/hmac.h>
#include <openssl/kdf.h>
#include <openssl/param_build.h>
#include <openssl/params.h>
#include <openssl/pem.h>
#include <openssl/rand.h>
#include <openssl/ssl.h>
#include <openssl/x509v3.h>
#include <string.h>

// OpenSSL has these as macros, which Swift cannot import.

static const uint64_t tidings_ssl_server_options =
    SSL_OP_CIPHER_SERVER_PREFERENCE | SSL_OP_PRIORITIZE_CHACHA | SSL_OP_NO_RENEGOTIATION | SSL_OP_NO_COMPRESSION;

static const uint64_t tidings_ssl_key_without_exchange = SSL_OP_ALLOW_NO_DHE_KEX;

static inline int tidings_ssl_ctx_set_minimum_version(SSL_CTX *context, int version) {
  return (int)SSL_CTX_set_min_proto_version(context, version);
}

static inline int tidings_ssl_ctx_set_groups(SSL_CTX *context, const char *groups) { return (int)SSL_CTX_set1_groups_list(context, groups); }

static inline void tidings_ssl_ctx_set_mode(SSL_CTX *context, long mode) { SSL_CTX_set_mode(context, mode); }

static inline void tidings_ssl_ctx_set_session_cache_mode(SSL_CTX *context, long mode) { SSL_CTX_set_session_cache_mode(context, mode); }

static inline int tidings_ssl_ctx_add_issuer(SSL_CTX *context, X509 *certificate) {
  return (int)SSL_CTX_add1_chain_cert(context, certificate);
}

static inline void tidings_ssl_ctx_set_server_name_callback(SSL_CTX *context, int (*callback)(SSL *, int *, void *), void *argument) {
  SSL_CTX_set_tlsext_servername_callback(context, callback);
  SSL_CTX_set_tlsext_servername_arg(context, argument);
}

static inline int tidings_ssl_set_server_name(SSL *connection, const char *name) { return (int)SSL_set_tlsext_host_name(connection, name); }

static inline EVP_PKEY *tidings_new_elliptic_curve_key(void) { return EVP_EC_gen("P-256"); }

static const int tidings_bio_retry_flags = BIO_FLAGS_RWS | BIO_FLAGS_SHOULD_RETRY;

/// Prepares HMAC-SHA256.
static inline int tidings_mac_ctx_set_key(EVP_MAC_CTX *context, const void *key, size_t length) {
  OSSL_PARAM parameters[] = {
      OSSL_PARAM_construct_octet_string(OSSL_MAC_PARAM_KEY, (void *)key, length),
      OSSL_PARAM_construct_utf8_string(OSSL_MAC_PARAM_DIGEST, "SHA256", 0),
      OSSL_PARAM_construct_end(),
  };
  return EVP_MAC_CTX_set_params(context, parameters);
}

/// Whether an elliptic-curve key is on P-256.
static inline int tidings_is_p256(const EVP_PKEY *key) {
  char name[32];
  return EVP_PKEY_get_group_name(key, name, sizeof name, NULL) == 1 && OBJ_txt2nid(name) == NID_X9_62_prime256v1;
}

/// Makes a public key of a type such as "RSA", and frees the builder of its parameters. Returns NULL if they are invalid.
static inline EVP_PKEY *tidings_new_public_key(const char *type, OSSL_PARAM_BLD *builder, int is_complete) {
  EVP_PKEY *key = NULL;
  OSSL_PARAM *parameters = is_complete ? OSSL_PARAM_BLD_to_param(builder) : NULL;
  EVP_PKEY_CTX *context = EVP_PKEY_CTX_new_from_name(NULL, type, NULL);
  if (parameters != NULL && context != NULL && EVP_PKEY_fromdata_init(context) == 1 &&
      EVP_PKEY_fromdata(context, &key, EVP_PKEY_PUBLIC_KEY, parameters) != 1) {
    key = NULL;
  }
  EVP_PKEY_CTX_free(context);
  OSSL_PARAM_free(parameters);
  OSSL_PARAM_BLD_free(builder);
  return key;
}

static inline EVP_PKEY *tidings_new_rsa_public_key(const BIGNUM *modulus, const BIGNUM *exponent) {
  OSSL_PARAM_BLD *builder = OSSL_PARAM_BLD_new();
  int is_complete = builder != NULL && OSSL_PARAM_BLD_push_BN(builder, OSSL_PKEY_PARAM_RSA_N, modulus) &&
                    OSSL_PARAM_BLD_push_BN(builder, OSSL_PKEY_PARAM_RSA_E, exponent);
  return tidings_new_public_key("RSA", builder, is_complete);
}

static inline EVP_PKEY *tidings_new_p256_public_key(const unsigned char *point, size_t length) {
  OSSL_PARAM_BLD *builder = OSSL_PARAM_BLD_new();
  int is_complete = builder != NULL && OSSL_PARAM_BLD_push_utf8_string(builder, OSSL_PKEY_PARAM_GROUP_NAME, SN_X9_62_prime256v1, 0) &&
                    OSSL_PARAM_BLD_push_octet_string(builder, OSSL_PKEY_PARAM_PUB_KEY, point, length);
  return tidings_new_public_key("EC", builder, is_complete);
}

static inline int tidings_bio_memory(BIO *bio, char **start) { return (int)BIO_get_mem_data(bio, start); }

/// One step of HKDF with SHA-256. `context` is the salt for the mode that extracts, and the info for the one that expands.
static inline int tidings_hkdf(int mode, const void *key, size_t key_length, const void *context, size_t context_length, void *result, size_t length) {
  const char *name = mode == EVP_KDF_HKDF_MODE_EXTRACT_ONLY ? OSSL_KDF_PARAM_SALT : OSSL_KDF_PARAM_INFO;
  OSSL_PARAM parameters[] = {
      OSSL_PARAM_construct_int(OSSL_KDF_PARAM_MODE, &mode),
      OSSL_PARAM_construct_utf8_string(OSSL_KDF_PARAM_DIGEST, "SHA256", 0),
      OSSL_PARAM_construct_octet_string(OSSL_KDF_PARAM_KEY, (void *)key, key_length),
      context_length > 0 ? OSSL_PARAM_construct_octet_string(name, (void *)context, context_length) : OSSL_PARAM_construct_end(),
      OSSL_PARAM_construct_end(),
  };
  EVP_KDF *function = EVP_KDF_fetch(NULL, OSSL_KDF_NAME_HKDF, NULL);
  EVP_KDF_CTX *state = EVP_KDF_CTX_new(function);
  int status = state != NULL && EVP_KDF_derive(state, result, length, parameters) == 1;
  EVP_KDF_CTX_free(state);
  EVP_KDF_free(function);
  return status;
}
