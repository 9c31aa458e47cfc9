#pragma once
#include <openssl/core_names.h>
#include <openssl/crypto.h>
#include <openssl/err.h>
#include <openssl/evp.h>
#include <openssl/hmac.h>
#include <openssl/kdf.h>
#include <openssl/params.h>
#include <openssl/pem.h>
#include <openssl/rand.h>
#include <openssl/ssl.h>
#include <openssl/x509v3.h>
#include <string.h>

// OpenSSL has these as macros, which Swift cannot import.

static const uint64_t tidings_ssl_server_options =
    SSL_OP_CIPHER_SERVER_PREFERENCE | SSL_OP_PRIORITIZE_CHACHA | SSL_OP_NO_RENEGOTIATION | SSL_OP_NO_COMPRESSION;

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

static inline int tidings_bio_memory(BIO *bio, char **start) { return (int)BIO_get_mem_data(bio, start); }

static inline int tidings_derive(const char *function, const OSSL_PARAM *parameters, void *result, size_t length) {
  EVP_KDF *kdf = EVP_KDF_fetch(NULL, function, NULL);
  EVP_KDF_CTX *context = EVP_KDF_CTX_new(kdf);
  int status = context != NULL && EVP_KDF_derive(context, result, length, parameters) == 1;
  EVP_KDF_CTX_free(context);
  EVP_KDF_free(kdf);
  return status;
}

/// HKDF-Expand-Label of TLS 1.3 with an empty context (RFC 8446, section 7.1).
static inline int tidings_tls13_expand(const char *digest, const void *secret, size_t secret_length, const char *label, void *result, size_t length) {
  int mode = EVP_KDF_HKDF_MODE_EXPAND_ONLY;
  OSSL_PARAM parameters[] = {
      OSSL_PARAM_construct_int(OSSL_KDF_PARAM_MODE, &mode),
      OSSL_PARAM_construct_utf8_string(OSSL_KDF_PARAM_DIGEST, (char *)digest, 0),
      OSSL_PARAM_construct_octet_string(OSSL_KDF_PARAM_KEY, (void *)secret, secret_length),
      OSSL_PARAM_construct_octet_string(OSSL_KDF_PARAM_PREFIX, "tls13 ", 6),
      OSSL_PARAM_construct_octet_string(OSSL_KDF_PARAM_LABEL, (void *)label, strlen(label)),
      OSSL_PARAM_construct_end(),
  };
  return tidings_derive(OSSL_KDF_NAME_TLS1_3_KDF, parameters, result, length);
}

/// The key block of an established TLS 1.2 connection (RFC 5246, section 6.3).
static inline int tidings_tls12_key_block(const SSL *connection, const char *digest, void *result, size_t length) {
  unsigned char secret[SSL_MAX_MASTER_KEY_LENGTH], server[SSL3_RANDOM_SIZE], client[SSL3_RANDOM_SIZE];
  OSSL_PARAM parameters[] = {
      OSSL_PARAM_construct_utf8_string(OSSL_KDF_PARAM_DIGEST, (char *)digest, 0),
      OSSL_PARAM_construct_octet_string(OSSL_KDF_PARAM_SECRET, secret, sizeof secret),
      OSSL_PARAM_construct_octet_string(OSSL_KDF_PARAM_SEED, "key expansion", 13),
      OSSL_PARAM_construct_octet_string(OSSL_KDF_PARAM_SEED, server, SSL_get_server_random(connection, server, sizeof server)),
      OSSL_PARAM_construct_octet_string(OSSL_KDF_PARAM_SEED, client, SSL_get_client_random(connection, client, sizeof client)),
      OSSL_PARAM_construct_end(),
  };
  int status = SSL_SESSION_get_master_key(SSL_get_session(connection), secret, sizeof secret) == sizeof secret &&
               tidings_derive(OSSL_KDF_NAME_TLS1_PRF, parameters, result, length);
  OPENSSL_cleanse(secret, sizeof secret);
  return status;
}
