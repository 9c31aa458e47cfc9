#include "CWeb.h"

#pragma clang diagnostic ignored "-Wc23-extensions"

tidings_web_file tidings_web_index_html(void) {
  static const uint8_t bytes[] = {
#embed "../../../Protocols/Admin/Web/index.html"
  };
  return (tidings_web_file){bytes, sizeof bytes};
}

tidings_web_file tidings_web_dashboard_js(void) {
  static const uint8_t bytes[] = {
#embed "../../../Protocols/Admin/Web/dashboard.js"
  };
  return (tidings_web_file){bytes, sizeof bytes};
}

tidings_web_file tidings_web_messages_js(void) {
  static const uint8_t bytes[] = {
#embed "../../../Protocols/Admin/Web/messages.js"
  };
  return (tidings_web_file){bytes, sizeof bytes};
}

tidings_web_file tidings_web_dashboard_css(void) {
  static const uint8_t bytes[] = {
#embed "../../../Protocols/Admin/Web/dashboard.css"
  };
  return (tidings_web_file){bytes, sizeof bytes};
}

tidings_web_file tidings_web_tidings_js(void) {
  static const uint8_t bytes[] = {
#embed "../../../Protocols/Admin/Web/tidings.js"
  };
  return (tidings_web_file){bytes, sizeof bytes};
}
